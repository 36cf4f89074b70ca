package cluster

import (
	"os/exec"
	"testing"

	"github.com/sallyport/sallyport/e2e/released"
)

// ReleasedCheckout returns a directory with the README, the chart and the examples of the last release.
func ReleasedCheckout(t testing.TB) string {
	t.Helper()
	dir := t.TempDir()
	const unpack = `set -o pipefail; cd "$(git rev-parse --show-toplevel)" && git archive "$(cat "e2e/released/$0/commit")" README.md charts examples | tar -xC "$1"`
	if out, err := exec.Command("bash", "-c", unpack, released.Last(t), dir).CombinedOutput(); err != nil {
		t.Skipf("the release is not in this clone: run git fetch --unshallow: %s", out)
	}
	return dir
}
