package bpf

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the sums of the sources and of what was made of them")

// The compiled programs are committed, so that nobody needs a compiler.
func TestProgramsAreThoseOfTheirSources(t *testing.T) {
	files, err := filepath.Glob("*/*.[cho]")
	if err != nil || len(files) == 0 {
		t.Fatalf("no program is here: %v", err)
	}
	for _, dir := range []string{"datapath/bpf", "host/fastpath/tcx", "e2e/lab/cilium"} {
		others, _ := filepath.Glob("../../" + dir + "/*.[cho]") // the pattern is valid
		files = append(files, others...)
	}
	var sums strings.Builder
	for _, name := range files {
		text, err := os.ReadFile(name)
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
