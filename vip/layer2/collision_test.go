package layer2

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

func TestWhatTheHostHasOfTheVIPs(t *testing.T) {
	a := stations(t, "a")["a"]
	a.Sh(t, `ip link add link eth0 name eth1 type macvlan && ip link set eth1 up && ip addr add 192.0.2.101/24 dev eth1
ip link add link eth0 name cloud type macvlan && ip link set cloud up && ip addr add 198.51.100.7/32 dev cloud
ip addr add 192.0.2.20/32 dev eth0 && ip addr add 192.0.2.21/24 dev eth0 && ip addr add 192.0.2.22/32 dev lo
ip route add default via 192.0.2.254 && ip route add 203.0.113.0/24 via 192.0.2.23
ip addr add 2001:db8:9::7/128 dev cloud && ip addr add 2001:db8:2::20/128 dev eth0 && ip addr add 2001:db8:2::50/128 dev eth0 valid_lft 9999 preferred_lft 9999
ip route add default via 2001:db8:2::fe && ip route add 2001:db8:5::/64 via 2001:db8:2::23`)
	ethernet.Must(t, a.Add(a.interfaceAddr(t, v)))
	var all []netip.Addr
	for _, s := range []string{"192.0.2.1", "192.0.2.10", "192.0.2.20", "192.0.2.21", "192.0.2.22", "192.0.2.23", "192.0.2.101", "192.0.2.254", "198.51.100.7",
		"2001:db8:2::1", "2001:db8:2::20", "2001:db8:2::23", "2001:db8:2::50", "2001:db8:2::fe", "2001:db8:9::7"} {
		all = append(all, netip.MustParseAddr(s))
	}
	text := func(addrs []netip.Addr) string {
		slices.SortFunc(addrs, netip.Addr.Compare)
		var s []string
		for _, a := range addrs {
			s = append(s, a.String())
		}
		return strings.Join(s, " ")
	}
	own, err := a.PrimaryAddrs(all)
	if got, want := text(own), "192.0.2.1 192.0.2.101 198.51.100.7 2001:db8:2::1 2001:db8:2::50 2001:db8:9::7"; err != nil || got != want {
		t.Errorf("own: %s, %v; want %s", got, err, want)
	}
	routers, err := a.Routers()
	if got, want := text(routers), "192.0.2.254 2001:db8:2::fe"; err != nil || got != want {
		t.Errorf("routers: %s, %v; want %s", got, err, want)
	}
	left, err := a.ForeignAddrs(all[1:5])
	ethernet.Must(t, err)
	want := []ForeignAddr{{all[4], 32, "lo"}, {all[2], 32, "eth0"}, {all[3], 24, "eth0"}}
	if !slices.Equal(left, want) {
		t.Errorf("left behind: %v, want %v", left, want)
	}
}
