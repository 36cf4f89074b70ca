package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// testSources returns the text of a package's test files.
func testSources(t *testing.T, pkg string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(pkg, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}

// A lab test may leave make test only while the tests that it repeats stay there.
func TestARepeatNamesTestsOfMakeTest(t *testing.T) {
	t.Chdir("../..")
	calls := regexp.MustCompile(`\trepeats\(t, "(.*)"\)`).FindAllStringSubmatch(testSources(t, "e2e"), -1)
	if len(calls) == 0 {
		t.Fatal("no test of e2e calls repeats")
	}
	for _, call := range calls {
		for named := range strings.SplitSeq(call[1], `", "`) {
			if !strings.HasPrefix(named, "./") {
				named = "./e2e " + named
			}
			pkg, name, _ := strings.Cut(named, " ")
			_, rest, found := strings.Cut(testSources(t, pkg), "\nfunc "+name+"(")
			body, _, _ := strings.Cut(rest, "\n}\n")
			if !found || strings.Contains(body, "repeats(t") || strings.Contains(body, "variants(0") || leftToArea.MatchString(body) {
				t.Errorf("a test of e2e repeats %s, which make test does not run", named)
			}
		}
	}
}
