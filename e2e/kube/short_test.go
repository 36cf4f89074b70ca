package kube_test

import (
	"path/filepath"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/sallyport/sallyport/released"
)

// skipRepeat skips, with -short, a test that repeats others with another API server, platform or release.
func skipRepeat(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("it repeats other tests: make test-all AREA=cluster")
	}
}

// eachRelease runs a subtest for each release. With -short, only the latest release's runs.
func eachRelease(t *testing.T, test func(t *testing.T, commitFile string)) {
	t.Helper()
	all, err := filepath.Glob("../../released/*/commit")
	must(t, err)
	of := func(commitFile string) *version.Version {
		return version.MustParse(filepath.Base(filepath.Dir(commitFile)))
	}
	released.Each(t, "commit", func(t *testing.T, commitFile string) {
		if slices.ContainsFunc(all, func(other string) bool { return of(commitFile).LessThan(of(other)) }) {
			skipRepeat(t)
		}
		test(t, commitFile)
	})
}
