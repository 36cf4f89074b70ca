package guide

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// Acceptance follows docs/start/acceptance.md. That page's blocks have names in place of hosts, and share shell variables.
type Acceptance struct {
	T        *testing.T
	Page     string // the file
	Platform string // the block with further variables, if any
	// Shell makes the command that runs a script in the reader's bash.
	Shell func(script string) *exec.Cmd
	// Lost, if not nil, is called when step 3 says that the API server does not answer.
	Lost func()
}

// Block returns the page's block of that name.
func (a Acceptance) Block(name string) Block {
	a.T.Helper()
	page, err := os.ReadFile(a.Page)
	if err != nil {
		a.T.Fatal(err)
	}
	blocks, err := Blocks(string(page))
	for _, b := range blocks {
		if b.Host == name {
			return b
		}
	}
	a.T.Fatalf("%s has no block %s: %v", a.Page, name, err)
	return Block{}
}

// Run runs commands after the page's definitions, and returns their output. It gives each line to read, if that is not nil.
func (a Acceptance) Run(commands string, read func(line string)) (string, error) {
	a.T.Helper()
	variables := a.Block("variables").Commands
	if a.Platform != "" {
		variables += a.Block(a.Platform).Commands
	}
	cmd := a.Shell(variables + commands)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		return "", err
	}
	var said strings.Builder
	for lines := bufio.NewScanner(out); lines.Scan(); {
		fmt.Fprintln(&said, lines.Text())
		if read != nil {
			read(lines.Text())
		}
	}
	err = cmd.Wait()
	a.T.Logf("%s%s", commands, &said)
	return said.String(), err
}

var (
	verdict = regexp.MustCompile(`(?m)^((?:\S+ )?through \S+): (.*)$`)
	healthy = regexp.MustCompile(`(?m)^0 findings`)
)

// Paths is what step 2 has shown.
type Paths struct {
	Passed, Failed []string // as "n4 through n1", or "through n1" for a gateway that did not hold the VIP
	Healthy        int      // the gateways with which doctor had no findings
	Pass           bool     // the step's verdict
}

// EveryGateway does step 2.
func (a Acceptance) EveryGateway() (p Paths) {
	a.T.Helper()
	said, err := a.Run(a.Block("gateways").Commands, nil)
	if p.Pass = err == nil; p.Pass != strings.HasSuffix(said, "\nPASS\n") {
		a.T.Errorf("the last line does not match the exit status: %v", err)
	}
	for _, m := range verdict.FindAllStringSubmatch(said, -1) {
		if m[2] == "PASS" {
			p.Passed = append(p.Passed, m[1])
		} else {
			p.Failed = append(p.Failed, m[1])
		}
	}
	p.Healthy = len(healthy.FindAllString(said, -1))
	return p
}

// CutOff does step 3 for one gateway. The error has the output, unless that is the one that the page shows.
func (a Acceptance) CutOff(gateway, node string, cut func()) error {
	a.T.Helper()
	b := a.Block("cut")
	said, err := a.Run(strings.Replace(b.Commands, "n1 n4", gateway+" "+node, 1), func(line string) {
		if line == "Now cut "+gateway+" off." {
			cut()
		} else if a.Lost != nil && strings.HasPrefix(line, "The API server does not answer") {
			a.Lost()
		}
	})
	b.Shows = strings.ReplaceAll(b.Shows, "n1", gateway)
	if err != nil || !b.Shown(said) {
		return fmt.Errorf("without %s (%v):\n%s", gateway, err, said)
	}
	return nil
}
