// Package await lets a test wait for something good for as long as it takes: that depends on the
// machine, and a test that sets a limit fails on a busy one. What never comes is ended by who
// runs the tests, once none of them makes progress.
package await

import (
	"fmt"
	"os"
	"testing"
	"time"
)

// tellEvery is how often a test that waits says for what.
const tellEvery = 20 * time.Second

// Until looks again and again until the condition holds. What it says last is told on the standard
// error every 20 seconds: "TestName waits for 40s: ...". A condition that sees that it can
// never hold ends the test itself.
func Until(t testing.TB, condition func() error) {
	t.Helper()
	began := time.Now()
	for told := began; ; {
		looked := time.Now()
		err := condition()
		if err == nil {
			return
		}
		now := time.Now()
		if now.Sub(told) >= tellEvery {
			told = now
			fmt.Fprintf(os.Stderr, "%s waits for %s: %v\n", t.Name(), now.Sub(began).Round(time.Second), err)
		}
		time.Sleep(pause(now.Sub(looked), now.Sub(began)))
	}
}

// pause between two looks: what a look takes is left to others nine times over, and more the longer all looks
// have been in vain. A look that takes long has mostly waited itself, and is soon followed by the next, unless it
// has been in vain for seconds.
func pause(look, inVain time.Duration) time.Duration {
	const soon = 200 * time.Millisecond
	return max(2*time.Millisecond, min(inVain/20, soon), min(9*look, max(soon, inVain/10), time.Second))
}
