// Package released checks that the current code is compatible with the releases. Each release has a directory here,
// named by its version. It has the files that the release's programs stored, and their expected content. The last
// release also has its commit, and lists of the names that users may depend on. The tests TestReleased… in other
// packages compare the current code with both.
package released

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// recording is the version of a release that is being recorded: each test then writes what
// it finds today instead of comparing. `make release` sets it.
const recording = "SALLYPORT_RECORD_RELEASE"

// Recording is the folder of the release that is being recorded, "" without one.
func Recording(t testing.TB) string {
	t.Helper()
	if version := os.Getenv(recording); version != "" {
		return filepath.Join(folder(t), version)
	}
	return ""
}

// Last returns the version of the last release, the only one that has its commit and its lists here.
func Last(t testing.TB) string {
	t.Helper()
	commits, err := filepath.Glob(filepath.Join(folder(t), "*", "commit"))
	if err != nil || len(commits) != 1 {
		t.Fatalf("want the commit of one release, and delete the lists of earlier ones: %q, %v", commits, err)
	}
	return filepath.Base(filepath.Dir(commits[0]))
}

// Each runs a test for every release, on the file or folder of that name that it has.
func Each(t *testing.T, name string, test func(t *testing.T, path string)) {
	t.Helper()
	versions, err := filepath.Glob(filepath.Join(folder(t), "*", name))
	if err != nil || len(versions) == 0 {
		t.Fatalf("no release has %s: %v", name, err)
	}
	for _, path := range versions {
		version, _, _ := strings.Cut(strings.TrimPrefix(path, folder(t)+"/"), "/")
		t.Run(version, func(t *testing.T) { test(t, path) })
	}
}

// Keeps demands that everything on a list of the last release is still there.
func Keeps(t *testing.T, list string, today []string) {
	t.Helper()
	if version := os.Getenv(recording); version != "" {
		record(t, version, list, today)
		return
	}
	Each(t, list, func(t *testing.T, path string) {
		for _, line := range missing(lines(t, path), today) {
			t.Errorf("there was %q, which is gone or another, and somebody may have built on it: keep it, or delete this line and add an upgrade step to the changelog", line)
		}
	})
}

// Means demands that what was made of a release's files is what its list beside them says.
func Means(t *testing.T, path, list string, today []string) {
	t.Helper()
	dir, file := filepath.Split(path)
	if version := filepath.Base(dir); version == os.Getenv(recording) {
		record(t, version, list, today)
		return
	}
	before := lines(t, filepath.Join(dir, list))
	for _, line := range missing(before, today) {
		t.Errorf("%s no longer says %q", file, line)
	}
	for _, line := range missing(today, before) {
		t.Errorf("%s did not say %q", file, line)
	}
}

func lines(t *testing.T, path string) []string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func missing(all, from []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(line string) bool { return slices.Contains(from, line) })
}

func record(t *testing.T, version, list string, lines []string) {
	t.Helper()
	slices.Sort(lines)
	lines = slices.Compact(lines)
	dir := filepath.Join(folder(t), version)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	head, err := exec.Command("git", "rev-parse", "HEAD").Output()
	if err != nil {
		t.Fatalf("ask git for the commit that is released: %v", err)
	}
	for name, text := range map[string]string{"commit": string(head), list: strings.Join(lines, "\n") + "\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// folder is that of this package: tests run in the folder of theirs.
func folder(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return filepath.Join(dir, "e2e", "released")
		}
	}
	t.Fatal("the tests do not run in a checkout")
	return ""
}
