package kube_test

import "testing"

// skipRepeat skips, with -short, a test that repeats others with another API server or platform.
func skipRepeat(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("it repeats other tests: make test-all AREA=cluster")
	}
}
