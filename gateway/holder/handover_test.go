package holder

import (
	"context"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/election"
)

// A successor that has not said lately that it would hold is asked while packets wait, rather than
// that they are lost. One that would not is not given the VIP.
func TestASuccessorIsAskedAgain(t *testing.T) {
	names, _, elected := group(t, election.Timing{Lease: 2 * time.Second, Heartbeat: 100 * time.Millisecond, Margin: 20 * time.Millisecond, Spread: 100 * time.Millisecond})
	holder := func() string {
		for _, name := range names {
			if elected[name].State(one.Addr).Role == election.Holder {
				return name
			}
		}
		return ""
	}
	var first string
	await.True(t, "a holder", func() bool { first = holder(); return first != "" })
	successor, other := names[0], names[1]
	if successor == first {
		successor, other = other, names[2]
	} else if other == first {
		other = names[2]
	}
	elected[other].setIneligible(one.Addr, "of the test")
	refused, cancel := context.WithTimeout(t.Context(), 10*offerEvery)
	defer cancel()
	if err := elected[first].handOver(refused, one.Addr, other); err == nil {
		t.Errorf("%s, which may not hold, was given the VIP", other)
	}
	if now := holder(); now != first {
		t.Errorf("%s holds, %s did", now, first)
	}
	// What it said while the other was asked is to be too old.
	elected[successor].setIneligible(one.Addr, "of the test")
	await.True(t, "what was said before is too old", func() bool { return len(elected[first].State(one.Addr).Willing) == 0 })
	elected[successor].runOnLoop(func(now time.Duration) election.Ready {
		return elected[successor].machine.SetEligible(now, one.Addr.String(), true, "")
	})
	if err := elected[first].handOver(t.Context(), one.Addr, successor); err != nil {
		t.Fatal(err)
	}
	await.True(t, "the heir holds", func() bool { return holder() == successor })
}
