package main

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

const (
	problemsPage = "../../docs/reference/problems.md"
	problemsMark = "<!-- make docs writes the rest -->\n"
)

var flagInProse = regexp.MustCompile(`--[a-z][a-z-]*`)

// problemEntry returns the kind's item in the page's list. It has no fix, because each problem's message has one.
func problemEntry(k *cluster.ProblemKind) string {
	p := k.On(cluster.Object{}, "")
	if k.Fault.OfHolder() != 0 && k.Effect == "" {
		p.Effect = cluster.Drop // as on the holder
	}
	var tags []string
	if p.Severity() != cluster.Warning {
		tags = append(tags, string(p.Severity()))
	}
	if p.Effect != cluster.NoEffect {
		tags = append(tags, string(p.Effect))
	}
	if k.Fault != 0 {
		tags = append(tags, "impairs")
	}
	name := "`" + string(k.Code) + "`"
	if len(tags) > 0 {
		name += " (" + strings.Join(tags, ", ") + ")"
	}
	return fmt.Sprintf("- %s: %s\n", name, flagInProse.ReplaceAllString(k.Meaning, "`$0`"))
}

func TestProblemsPageHasEveryKind(t *testing.T) {
	const others = "Other codes" // the heading of the kinds without a reason
	entries := map[string]string{}
	for _, k := range cluster.ProblemKinds() {
		if !regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)+$`).MatchString(string(k.Code)) || k.Meaning == "" {
			t.Errorf("%+v needs a code of lower-case words, and a meaning", *k)
		}
		entries[cmp.Or(string(k.Reason), others)] += problemEntry(k)
	}
	text := page(t, problemsPage)
	introduction, _, _ := strings.Cut(text, problemsMark)
	var want strings.Builder
	want.WriteString(introduction + problemsMark)
	reasons := slices.Sorted(slices.Values(constants(t, "../../cluster", "Reason")))
	for _, heading := range append(reasons, others) {
		if entries[heading] == "" {
			t.Errorf("no kind of problem has the reason %s", heading)
		}
		fmt.Fprintf(&want, "\n### %s\n\n%s", heading, entries[heading])
		delete(entries, heading)
	}
	for reason := range entries {
		t.Errorf("the reason %s is no constant of package cluster", reason)
	}
	if *update {
		if err := os.WriteFile(problemsPage, []byte(want.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if text != want.String() {
		t.Errorf("%s is out of date: run make docs", problemsPage)
	}
}

// A Problem that is written as a literal has no code, and a kind that nothing reports misleads the manual's reader. A kind
// whose Fix is read must have one.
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
	kinds := regexp.MustCompile(`(\w+) = declare\(ProblemKind\{\s*Code: +"(.*?)"`).FindAllStringSubmatch(declarations.String(), -1)
	if err != nil || len(kinds) != len(cluster.ProblemKinds()) {
		t.Fatalf("%d declarations were found: %v", len(kinds), err)
	}
	fixes := map[string]string{} // by the kind's name
	for _, m := range kinds {
		kind, _ := cluster.Code(m[2]).Kind()
		fixes[m[1]] = kind.Fix
		if !strings.Contains(programs.String(), m[1]) {
			t.Errorf("nothing reports cluster.%s", m[1])
		}
	}
	for _, m := range regexp.MustCompile(`(\w+)\.(Advise|Fix)\b`).FindAllStringSubmatch(programs.String(), -1) {
		switch fix, isKind := fixes[m[1]]; {
		case isKind && fix == "":
			t.Errorf("cluster.%s is used, but the kind has no Fix", m[0])
		case m[1] == "kind":
			t.Errorf("%s hides which kinds need a Fix: use each kind's name", m[0])
		}
	}
}
