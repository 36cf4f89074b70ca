package released

import (
	"os/exec"
	"strings"
	"testing"
)

// NoHistory begins the error of e2e/released/build where git does not have a release's commit.
const NoHistory = "the history with the releases is not here"

// Program returns the path of a release's program, or of the program that a file of package main makes of the
// release's packages. It skips the test in a checkout without the history, and fails it for any other reason.
func Program(t testing.TB, version string, file ...string) string {
	t.Helper()
	build := exec.Command("go", append([]string{"run", "github.com/sallyport/sallyport/e2e/released/build", version}, file...)...)
	var said strings.Builder
	build.Stderr = &said
	out, err := build.Output()
	if strings.Contains(said.String(), NoHistory) {
		t.Skip(strings.Split(said.String(), "\n")[0])
	}
	_, program, found := strings.Cut(strings.TrimSpace(string(out)), " ")
	if err != nil || !found {
		t.Fatalf("build the released program: %v: %s", err, said.String())
	}
	return program
}
