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

// Acceptance follows docs/acceptance.md. That page's blocks have names in place of hosts, and share shell functions.
type Acceptance struct {
	T        *testing.T
	Page     string // the file
	Platform string // the block that defines the functions: kubernetes or hosts
	// Shell makes the command that runs a script in the reader's bash.
	Shell func(script string) *exec.Cmd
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
	cmd := a.Shell(a.Block("variables").Commands + a.Block(a.Platform).Commands + commands)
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
	verdict = regexp.MustCompile(`(?m)^(\S+ through \S+): (.*)$`)
	taken   = regexp.MustCompile(`(?m)packets waited|holds it already`)
	healthy = regexp.MustCompile(`(?m)^0 findings`)
)

// Paths is what step 2 has shown.
type Paths struct {
	Passed, Failed []string // as "n4 through n1"
	Taken, Healthy int      // the gateways that took the VIP, and with which doctor had no findings
}

// EveryGateway does step 2.
func (a Acceptance) EveryGateway() (p Paths) {
	a.T.Helper()
	said, _ := a.Run(a.Block("gateways").Commands, nil) // the reader judges by the output
	for _, m := range verdict.FindAllStringSubmatch(said, -1) {
		if m[2] == "PASS" {
			p.Passed = append(p.Passed, m[1])
		} else {
			p.Failed = append(p.Failed, m[1])
		}
	}
	p.Taken = len(taken.FindAllString(said, -1))
	p.Healthy = len(healthy.FindAllString(said, -1))
	return p
}

// CutOff does step 3 for one gateway. The error has the output, unless that is the one that the page shows.
func (a Acceptance) CutOff(gateway, node string, cut func()) error {
	a.T.Helper()
	b := a.Block("cut")
	_, commands, _ := strings.Cut(b.Commands, "\n")
	said, err := a.Run(fmt.Sprintf("GATEWAY=%s NODE=%s\n%s", gateway, node, commands), func(line string) {
		if strings.Contains(line, "connected to") {
			cut()
		}
	})
	moved, probed, _ := strings.Cut(said, "\n")
	b.Shows = strings.ReplaceAll(b.Shows, "0.0 s", "… s")
	if err != nil || !taken.MatchString(moved) || !b.Shown(probed) {
		return fmt.Errorf("without %s (%v):\n%s", gateway, err, said)
	}
	return nil
}
