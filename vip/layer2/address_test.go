package layer2

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/await"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

// ip adds addresses without a protocol, which is how kernels before Linux 5.18 list all addresses.
func TestOnlyOurAddressesAreReapedWithoutAProtocol(t *testing.T) {
	a := stations(t, "a")["a"]
	vips := []netip.Addr{addr, netip.MustParseAddr("2001:db8:2::10")}
	for added, ours := range map[string]bool{
		"192.0.2.10/32 scope host noprefixroute preferred_lft 0": true,
		"192.0.2.11/32 scope host noprefixroute preferred_lft 0": false, // no VIP
		"192.0.2.10/25 scope host noprefixroute preferred_lft 0": false,
		"192.0.2.10/32 noprefixroute preferred_lft 0":            false,
		"192.0.2.10/32 scope host preferred_lft 0":               false,
		"192.0.2.10/32 scope host noprefixroute":                 false,
		"192.0.2.10/32":                                          false, // keepalived, kube-proxy
		"2001:db8:2::10/128 nodad noprefixroute preferred_lft 0": true,
		"2001:db8:2::10/128 nodad preferred_lft 0":               false, // keepalived
		"2001:db8:2::10/128":                                     false,
	} {
		a.Sh(t, "ip address add dev eth0 "+added)
		gone, err := a.Reap(vips)
		ethernet.Must(t, err)
		if reaped := len(gone) > 0; reaped != ours {
			t.Errorf("%s: reaped %v", added, gone)
		}
		if len(gone) == 0 {
			a.Sh(t, "ip address del dev eth0 "+strings.Fields(added)[0])
		}
	}
}

func TestAnAddedAddressIsRecognisedWithoutItsProtocol(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		a := stations(t, "a")["a"]
		ethernet.Must(t, a.Add(a.interfaceAddr(t, vip.VIP{Addr: addr, Interface: "eth0"})))
		all, err := a.addresses()
		ethernet.Must(t, err)
		ours := slices.DeleteFunc(all, func(have address) bool {
			have.proto = 0
			return !a.addedBySallyport(have, []netip.Addr{addr})
		})
		if len(ours) != 1 || ours[0].addr != addr {
			t.Errorf("ours: %+v", ours)
		}
	})
}

func TestOurs(t *testing.T) {
	other := netip.MustParseAddr("192.0.2.11")
	for a, want := range map[address]bool{
		{addr: addr, proto: tunnel.Protocol}:       true,
		{addr: other, proto: tunnel.Protocol}:      true, // of a VIP that is no longer configured
		{addr: addr, looksLikeVIP: true, proto: 3}: false,
	} {
		if got := (&Host{}).addedBySallyport(a, only); got != want {
			t.Errorf("%+v is ours: %v", a, got)
		}
	}
}

func TestAnAddressThatIsGoneIsRemovedWithoutError(t *testing.T) {
	a := stations(t, "a")["a"]
	ethernet.Must(t, a.deleteAddress(address{addr: addr, bits: 32, index: a.interfaceAddr(t, v).Index}))
	ethernet.Must(t, a.deleteAddress(address{addr: addr, bits: 32, index: 4711}))
}

func TestReapAtStart(t *testing.T) {
	a := stations(t, "a")["a"]
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	next, err := OpenAt(a.Handle) // the process after a kill -9
	ethernet.Must(t, err)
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
	err := a.Add(a.interfaceAddr(t, vip.VIP{Addr: netip.MustParseAddr("2001:db8:2::10"), Interface: "eth0"}))
	if err == nil || !strings.Contains(err.Error(), "net.ipv6.conf.eth0.disable_ipv6") {
		t.Errorf("added: %v", err)
	}
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
}

// What a neighbour sends at the first announcement would be lost.
func TestPacketsAreTakenOnceAnAddressIsAdded(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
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
			ethernet.Must(t, a.Add(a.interfaceAddr(t, vip.VIP{Addr: addr, Interface: "eth0"})))
			routes, err := a.links.RouteGet(addr.AsSlice())
			ethernet.Must(t, err)
			if routes[0].Type != unix.RTN_LOCAL {
				t.Errorf("packets for %s go to %v", addr, routes[0])
				break
			}
			ethernet.Must(t, a.RemoveVIP(vip.VIP{Addr: addr, Interface: "eth0"}, nobody))
		}
		close(over)
		await.From(t, busy)
	})
}

func TestARoutedIPv6VIPLeavesNoRouteBehind(t *testing.T) {
	a := stations(t, "a")["a"]
	v := vip.VIP{Addr: netip.MustParseAddr("2001:db8:1::10"), Interface: "eth0", Routed: true}
	routes := func() string { return strings.TrimSpace(a.Sh(t, "ip -6 route show "+v.Addr.String())) }
	a.SetLease(time.Hour)
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	if routes() == "" {
		t.Fatal("the VIP has no prefix route")
	}
	ethernet.Must(t, a.RemoveVIP(v, func(netip.Addr) error { return nil }))
	if left := routes(); left != "" {
		t.Errorf("the VIP has left the route %s", left)
	}
}

// Cilium may masquerade all pods as a public address of any other scope, on a device that is up.
func TestARoutedVIPHasTheScopeNowhereBesideCilium(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, "ip link add cilium_host type bridge")
	ethernet.Must(t, a.Add(a.interfaceAddr(t, vip.VIP{Addr: addr, Interface: "eth0", Routed: true})))
	if got := a.Sh(t, "ip -o addr show dev eth0 to "+addr.String()); !strings.Contains(got, "scope nowhere") {
		t.Errorf("the address is %q", got)
	}
}

// kube-proxy in IPVS mode adds an address for each Service, and several loops list all addresses twice a minute.
func TestListingAddressesAllocatesNothingForEach(t *testing.T) {
	const services = 1000
	a := stations(t, "a")["a"]
	a.Sh(t, fmt.Sprintf(`for i in $(seq %d); do echo "address add 10.96.$((i / 250)).$((i %% 250))/32 dev eth0"; done | ip -batch -`, services))
	var seen []vip.Interface
	var err error
	allocations := testing.AllocsPerRun(3, func() { seen, err = a.Interfaces() })
	ethernet.Must(t, err)
	if !slices.ContainsFunc(seen, func(i vip.Interface) bool { return i.Name == "eth0" && len(i.Prefixes) >= services }) {
		t.Fatal("eth0 lacks addresses")
	}
	if allocations > services/2 {
		t.Errorf("%.0f allocations for %d addresses", allocations, services)
	}
}
