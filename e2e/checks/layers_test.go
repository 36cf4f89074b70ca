package main

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// layers has the top-level directories, from the bottom up. CONTRIBUTING.md says what each is for.
var layers = [][]string{
	{"api", "internal"},
	{"cluster"},
	{"datapath", "election"},
	{"snat", "vip"},
	{"host"},
	{"agent", "gateway", "proxy"},
	{"cmd"},
	{"e2e", "examples"},
}

// layerOf returns the top-level directory of a path, and its layer or -1.
func layerOf(path string) (top string, layer int) {
	top, _, _ = strings.Cut(path, "/")
	return top, slices.IndexFunc(layers, func(dirs []string) bool { return slices.Contains(dirs, top) })
}

// A package imports only from its own top-level directory and from lower layers. Tests may import anything.
func TestImportsRunDownwards(t *testing.T) {
	t.Chdir("../..")
	err := filepath.WalkDir(".", func(file string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && file != "." && strings.ContainsAny(entry.Name()[:1], "._"): // as Go does
			return fs.SkipDir
		case !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go"):
			return nil
		}
		top, layer := layerOf(file)
		if layer < 0 {
			t.Errorf("%s is in no layer: move it below one of %v", file, layers)
			return nil
		}
		source, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range source.Imports {
			imported, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), "github.com/sallyport/sallyport/")
			if other, itsLayer := layerOf(imported); ours && other != top && itsLayer >= layer {
				t.Errorf("%s imports %s, but %s is not below %s: move the shared code to a lower layer", file, imported, other, top)
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// The linter accepts a pattern that matches nothing, so a pure package that moves would go unchecked.
func TestThePurePackagesOfTheLinterExist(t *testing.T) {
	t.Chdir("../..")
	config, err := os.ReadFile(".golangci.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, list := range []string{`- "\*\*/(\S+)/\*\.go"`, `path-except: \^\((\S+)\)/`} {
		found := regexp.MustCompile(list).FindAllStringSubmatch(string(config), -1)
		if len(found) == 0 {
			t.Errorf(".golangci.yml has nothing that matches %s", list)
		}
		for _, match := range found {
			for dir := range strings.SplitSeq(match[1], "|") {
				if files, _ := filepath.Glob(dir + "/*.go"); len(files) == 0 {
					t.Errorf(".golangci.yml lists %s as pure, but there is no such package", dir)
				}
			}
		}
	}
}
