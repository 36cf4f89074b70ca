package layer2

import (
	"context"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/internal/segment"
)

func TestWatchTellsWhyAVIPCannotBeReached(t *testing.T) {
	a := stations(t, "a")["a"]
	type state struct{ iface, reason string }
	states := make(chan state, 64)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		last := map[string]string{"eth0": "unknown", "eth7": "unknown"}
		for range a.Changes(ctx, Links) {
			for _, iface := range []string{"eth0", "eth7"} {
				if reason := a.DownReason(iface); reason != last[iface] {
					last[iface] = reason
					states <- state{iface, reason}
				}
			}
		}
		done <- nil
	}()
	next := func(want ...state) {
		t.Helper()
		for {
			got := await.From(t, states)
			if slices.Contains(want[:len(want)-1], got) {
				continue // a step on the way that the kernel may or may not show
			}
			if got != want[len(want)-1] {
				t.Errorf("told %+v, want %+v", got, want[len(want)-1])
			}
			return
		}
	}
	next(state{"eth0", ""})
	next(state{"eth7", "does not exist"})
	a.Bridge.Sh(t, "ip link set ua down")
	next(state{"eth0", "has no carrier"})
	a.Bridge.Sh(t, "ip link set ua up")
	next(state{"eth0", "is in operational state lower-layer-down"}, state{"eth0", ""})
	a.Sh(t, "ip link set eth0 down")
	next(state{"eth0", "is set down"})
	a.Sh(t, "ip link add eth7 type veth peer name eth8 && ip link set eth8 up && ip link set eth7 up")
	next(state{"eth7", "is set down"}, state{"eth7", "has no carrier"}, state{"eth7", ""})
	a.Sh(t, "ip link del eth7")
	next(state{"eth7", "is set down"}, state{"eth7", "has no carrier"}, state{"eth7", "does not exist"})
	cancel()
	segment.Must(t, await.From(t, done))
}

func TestInterfacesAreWhatResolveWants(t *testing.T) {
	a := stations(t, "a")["a"]
	all, err := a.Interfaces()
	segment.Must(t, err)
	for _, i := range all {
		if i.Name == "eth0" {
			if !slices.Contains(i.Prefixes, netip.MustParsePrefix("192.0.2.1/24")) {
				t.Errorf("eth0 has %v", i.Prefixes)
			}
			return
		}
	}
	t.Errorf("no eth0 in %v", all)
}
