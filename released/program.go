package released

import (
	"os/exec"
	"strings"
	"testing"
)

// NoHistory begins the error of released/build where git does not have a release's commit.
const NoHistory = "the history with the releases is not here"

// Program returns the path of the newest program that released/build makes of these arguments. It skips the test in
// a checkout without the history, and fails it for any other reason.
func Program(t testing.TB, args ...string) string {
	t.Helper()
	build := exec.Command("go", append([]string{"run", "github.com/sallyport/sallyport/released/build"}, args...)...)
	var said strings.Builder
	build.Stderr = &said
	out, err := build.Output()
	if strings.Contains(said.String(), NoHistory) {
		t.Skip(strings.Split(said.String(), "\n")[0])
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	_, program, found := strings.Cut(lines[len(lines)-1], " ")
	if err != nil || !found {
		t.Fatalf("build the released program: %v: %s", err, said.String())
	}
	return program
}
