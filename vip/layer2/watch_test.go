package layer2

import (
	"context"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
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
	ethernet.Must(t, await.From(t, done))
}

func TestInterfacesAreWhatResolveWants(t *testing.T) {
	a := stations(t, "a")["a"]
	all, err := a.Interfaces()
	ethernet.Must(t, err)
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

func TestChangesOfNextHopsAreSignalled(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, "sysctl -qw net.ipv4.nexthop_compat_mode=0 && ip nexthop add id 7 via 192.0.2.253 dev eth0 && ip route add default nhid 7")
	claims := a.Changes(t.Context(), VIPAddresses)
	await.From(t, claims)
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	await.From(t, claims) // the subscription has begun
	for _, c := range []struct {
		command string
		kind    Change
	}{
		{"ip nexthop replace id 7 via 192.0.2.254 dev eth0", DefaultRoutes},
		{"ip route add 203.0.113.0/24 via 192.0.2.23", NextHops},
		{"ip -6 rule add from 2001:db8:244::/48 lookup 100", NextHops},
	} {
		changes := a.Changes(t.Context(), c.kind)
		await.From(t, changes)
		a.Sh(t, c.command)
		await.From(t, changes)
	}
	if routers, err := a.Routers(); err != nil || !slices.Equal(routers, []netip.Addr{netip.MustParseAddr("192.0.2.254")}) {
		t.Errorf("the routers are %v, %v; want that of the nexthop object", routers, err)
	}
}
