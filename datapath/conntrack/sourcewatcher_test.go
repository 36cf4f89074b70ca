package conntrack

import (
	"net/netip"
	"os/exec"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestOpeningsAreThoseOfTheSourcesOrSayThatSomeAreMissing(t *testing.T) {
	netns.Test(t)
	var o SourceWatcher
	defer o.Close()
	var round uint32
	expect := func(what string, want []netip.Addr, wantComplete bool) {
		t.Helper()
		round++
		for _, pod := range somePods {
			addFlows(t, 1, pod, 0, round)
			addFlows(t, 1, pod, 51, round)
		}
		var got []netip.Addr
		if complete := o.Drain(func(e *Entry) { got = append(got, e.Original.Src) }); complete != wantComplete || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, complete: %t; want %v, %t", what, got, complete, want, wantComplete)
		}
	}
	expect("no sources", nil, false)
	noError(t, o.Follow(somePods[1:3]))
	expect("the first events", somePods[1:3], false)
	expect("later events", somePods[1:3], true)
	noError(t, o.Follow(slices.Repeat(somePods[:1], 2045)))
	expect("too many sources for a filter", somePods, true)
	noError(t, o.Follow(somePods[3:]))
	expect("another source", somePods[3:], true)

	noError(t, o.listener.ShrinkBuffer())
	addFlows(t, 100, somePods[3], 0, 0)
	if o.Drain(func(*Entry) {}) {
		t.Error("lost events are not reported")
	}
	expect("after the loss", somePods[3:], true)
	noError(t, exec.Command("sysctl", "-w", "net.netfilter.nf_conntrack_events=0").Run())
	expect("events are off", nil, false)
}
