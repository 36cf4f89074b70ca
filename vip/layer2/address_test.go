package layer2

import (
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/segment"
	"github.com/sallyport/sallyport/vip"
)

// On a kernel that keeps no address protocol, a host prefix of a VIP is ours and
// nothing else is.
func TestOurs(t *testing.T) {
	other := netip.MustParseAddr("192.0.2.11")
	for _, c := range []struct {
		a        address
		old, now bool
	}{
		{address{addr: addr, bits: 32, proto: addrProtocol}, true, true},
		{address{addr: other, bits: 32, proto: addrProtocol}, true, true}, // of a VIP that is no longer configured
		{address{addr: addr, bits: 32}, true, false},
		{address{addr: addr, bits: 24}, false, false},
		{address{addr: other, bits: 32}, false, false},
		{address{addr: addr, bits: 32, proto: 3}, false, false},
	} {
		if got := (&Host{}).ours(c.a, only); got != c.old {
			t.Errorf("old kernel: %+v is ours: %v", c.a, got)
		}
		if got := (&Host{keepsProto: true}).ours(c.a, only); got != c.now {
			t.Errorf("%+v is ours: %v", c.a, got)
		}
	}
	for release, want := range map[string]bool{
		"6.18.44-x": true, "5.18.0": true, "5.15.0-91-generic": false, "4.18.0-513.el8.x86_64": false,
		"10.1": true, "": false, "x.y": false, "6.1+": true,
	} {
		if got := keepsProtocol(release); got != want {
			t.Errorf("%q keeps the protocol: %v", release, got)
		}
	}
}

func TestAnAddressThatIsGoneIsRemovedWithoutError(t *testing.T) {
	a := stations(t, "a")["a"]
	segment.Must(t, a.deleteAddress(address{addr: addr, bits: 32, index: a.end(t, v).Index}))
	segment.Must(t, a.deleteAddress(address{addr: addr, bits: 32, index: 4711}))
}

func TestReapAtStart(t *testing.T) {
	a := stations(t, "a")["a"]
	segment.Must(t, a.Add(a.end(t, v)))
	next, err := OpenAt(a.Handle) // the process after a kill -9
	segment.Must(t, err)
	defer next.Close()
	gone, err := next.Reap(only)
	if err != nil || len(gone) != 1 || gone[0] != addr || a.Has(t, addr) {
		t.Errorf("reaped %v, %v", gone, err)
	}
	gone, err = next.Reap(only)
	if err != nil || len(gone) != 0 {
		t.Errorf("reaped again %v, %v", gone, err)
	}
}

func TestAnInterfaceWithoutIPv6IsNamedWithTheCure(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, "sysctl -qw net.ipv6.conf.eth0.disable_ipv6=1")
	err := a.Add(a.end(t, vip.VIP{Addr: netip.MustParseAddr("2001:db8:2::10"), Interface: "eth0"}))
	if err == nil || !strings.Contains(err.Error(), "net.ipv6.conf.eth0.disable_ipv6") {
		t.Errorf("added: %v", err)
	}
	segment.Must(t, a.Add(a.end(t, v)))
}

// What a neighbour sends at the first announcement would be lost.
func TestPacketsAreTakenOnceAnAddressIsAdded(t *testing.T) {
	segment.Both(t, func(t *testing.T, addr netip.Addr) {
		a := stations(t, "a")["a"]
		over, busy := make(chan struct{}), make(chan struct{})
		go func() { // others change interfaces, which the kernel does one at a time
			defer close(busy)
			for {
				select {
				case <-over:
					return
				default:
					a.Sh(t, "ip link add other type veth peer name rest && ip link del other")
				}
			}
		}()
		for range 50 {
			segment.Must(t, a.Add(a.end(t, vip.VIP{Addr: addr, Interface: "eth0"})))
			routes, err := a.links.RouteGet(addr.AsSlice())
			segment.Must(t, err)
			if routes[0].Type != unix.RTN_LOCAL {
				t.Errorf("packets for %s go to %v", addr, routes[0])
				break
			}
			segment.Must(t, a.TakeOff([]netip.Addr{addr}, nobody))
		}
		close(over)
		<-busy
	})
}
