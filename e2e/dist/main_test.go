// Package dist tests the files of a release outside the checkout. packaging/try.sh builds the releases, and names their
// directory in SALLYPORT_DIST. The tests that need a cluster are in e2e/k8s.
package dist

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// release is a clone in which packaging/try.sh has built a version.
type release struct{ clone, version string }

// The releases of try.sh. All are of one commit.
var (
	current  = release{"current", "0.91.0"}
	previous = release{"previous", "0.90.0"}
	again    = release{"again", "0.91.0"}
)

func (r release) dir(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("SALLYPORT_DIST")
	if dir == "" {
		t.Skip("needs releases: make test-all AREA=dist")
	}
	return filepath.Join(dir, r.clone)
}

// file returns the path of one of the release's files. VERSION in the name stands for its version.
func (r release) file(t *testing.T, name string) string {
	t.Helper()
	return filepath.Join(r.dir(t), "dist", strings.ReplaceAll(name, "VERSION", r.version))
}

// unpack extracts an archive into a new directory.
func (r release) unpack(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	run(t, "tar", "-xf", r.file(t, name), "-C", dir)
	return dir
}

func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

func read(t *testing.T, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	must(t, err)
	return content
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantText(t *testing.T, what, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("%s lacks %q:\n%.2000s", what, part, got)
		}
	}
}
