package bpf

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the sums of the sources and of what was made of them")

// The compiled programs are committed, so that nobody needs a compiler.
func TestProgramsAreThoseOfTheirSources(t *testing.T) {
	// The whole checkout is searched, so that a program cannot drop out of this test by moving.
	const root = "../.."
	var files []string
	err := fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && name != "." && (strings.ContainsAny(entry.Name()[:1], "._") || name == "bin" || name == "dist") {
			return fs.SkipDir
		}
		if ext := filepath.Ext(name); ext == ".c" || ext == ".h" || ext == ".o" {
			files = append(files, name)
		}
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("no program is here: %v", err)
	}
	var sums strings.Builder
	for _, name := range files {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&sums, "%x  %s\n", sha256.Sum256(text), name)
	}
	const recorded = "objects.sum"
	if *update {
		if err := os.WriteFile(recorded, []byte(sums.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(recorded)
	if err != nil {
		t.Fatal(err)
	}
	if sums.String() != string(want) {
		t.Errorf("%s says\n%sbut there is\n%scompile the programs anew: make bpf", recorded, want, &sums)
	}
}
