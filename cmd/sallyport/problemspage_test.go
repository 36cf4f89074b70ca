package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

const (
	problemsPage   = "../../docs/reference/problems.md"
	problemsHeader = "| Code | Reason | Severity | Effect | Moves a VIP | Meaning | Fix |\n|---|---|---|---|---|---|---|\n"
)

var flagInProse = regexp.MustCompile(`--[a-z][a-z-]*`)

func TestProblemsPageHasEveryKind(t *testing.T) {
	sentence := func(text string) string { return flagInProse.ReplaceAllString(text, "`$0`") }
	text := page(t, problemsPage)
	introduction, _, _ := strings.Cut(text, problemsHeader)
	var want strings.Builder
	want.WriteString(introduction + problemsHeader)
	for _, k := range cluster.ProblemKinds() {
		if !regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)+$`).MatchString(string(k.Code)) || k.Meaning == "" || k.Fix == "" {
			t.Errorf("%+v needs a code of lower-case words, a meaning and a fix", *k)
		}
		p := k.On(cluster.Object{}, "")
		moves := "no"
		if k.Fault != 0 {
			moves = "yes"
		}
		if k.Fault.OfHolder() != 0 && k.Effect == "" {
			p.Effect = cluster.Drop // as on the holder
		} else if k.Fault == cluster.Mover {
			moves = "at a failover"
		}
		fmt.Fprintf(&want, "| `%s` | %s | %s | %s | %s | %s | %s |\n",
			k.Code, cmp.Or(p.Reason, "varies"), p.Severity(), p.Effect, moves, sentence(k.Meaning), sentence(k.Fix))
	}
	if *update {
		if err := os.WriteFile(problemsPage, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if text != want.String() {
		t.Errorf("%s is out of date: run make docs", problemsPage)
	}
}

// A Problem that is written as a literal has no code, and a kind that nothing reports misleads the manual's reader.
func TestProblemsAndKindsMatch(t *testing.T) {
	literal := regexp.MustCompile(`Problem\{+\s*(Object|Reason|Message):`)
	var programs, declarations strings.Builder
	err := filepath.WalkDir("../..", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "e2e" || entry.Name() == ".git"):
			return filepath.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") || path == "../../cluster/kind.go":
		case strings.HasPrefix(path, "../../cluster/kinds_"):
			declarations.WriteString(page(t, path))
		case literal.MatchString(page(t, path)):
			t.Errorf("%s has a Problem without a kind: declare one in package cluster, and call its On", path)
		default:
			programs.WriteString(page(t, path))
		}
		return nil
	})
	kinds := regexp.MustCompile(`(\w+) = declare`).FindAllStringSubmatch(declarations.String(), -1)
	if err != nil || len(kinds) != len(cluster.ProblemKinds()) {
		t.Fatalf("%d declarations were found: %v", len(kinds), err)
	}
	for _, m := range kinds {
		if !strings.Contains(programs.String(), m[1]) {
			t.Errorf("nothing reports cluster.%s", m[1])
		}
	}
}
