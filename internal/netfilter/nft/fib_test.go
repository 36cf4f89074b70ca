package nft

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyAClearAnswerOfATrialIsCached(t *testing.T) {
	for answer, want := range map[error]bool{nil: false, unix.ENOENT: true} {
		var cached cachedTrial
		if cached.isMissing(func() error { return unix.ENOMEM }) {
			t.Error("a trial without an answer counts as a missing expression")
		}
		trials := 0
		for range 2 {
			if got := cached.isMissing(func() error { trials++; return answer }); got != want || trials != 1 {
				t.Errorf("the kernel answers %v: missing is %v after %d trials, want %v after one", answer, got, trials, want)
			}
		}
	}
}
