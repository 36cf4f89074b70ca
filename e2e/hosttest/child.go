package hosttest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

// InChild reports whether the test runs in a process of its own. If not, it runs the test in one.
func InChild(t *testing.T) bool {
	t.Helper()
	if os.Getenv("SALLYPORT_TEST_CHILD") != "" {
		return true
	}
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
	cmd.Env = append(os.Environ(), "SALLYPORT_TEST_CHILD=1")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	} else if strings.Contains(string(out), "--- SKIP") {
		t.Skip(string(out))
	}
	return false
}

// Sh runs a shell script in the test's network namespace, and fails the test if the script fails.
func Sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}
