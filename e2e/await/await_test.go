package await

import (
	"testing"
	"time"
)

func TestALookThatWaitsIsSoonFollowedByTheNext(t *testing.T) {
	for _, c := range []struct{ look, inVain, want time.Duration }{
		{0, 0, 2 * time.Millisecond},
		{time.Millisecond, 5 * time.Millisecond, 9 * time.Millisecond},
		{time.Millisecond, time.Second, 50 * time.Millisecond},
		{3 * time.Second, 3 * time.Second, 300 * time.Millisecond}, // a connection that was tried for three seconds
		{time.Millisecond, time.Minute, 200 * time.Millisecond},
		{50 * time.Millisecond, time.Minute, 450 * time.Millisecond}, // a program that is run again and again
	} {
		if got := pause(c.look, c.inVain); got != c.want {
			t.Errorf("after a look of %v, %v in vain: %v, want %v", c.look, c.inVain, got, c.want)
		}
	}
}
