package survey

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
)

func TestAddressOfANameIsOneThatPodsAreTold(t *testing.T) {
	four, six := netip.MustParseAddr("203.0.113.9"), netip.MustParseAddr("2001:db8::9")
	vip, vip6 := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	entry := func(vip netip.Addr, gone bool, addrs ...netip.Addr) dnscache.Entry {
		e := dnscache.Entry{Host: "api.partner.example", VIP: vip}
		for _, a := range addrs {
			known := dnscache.Address{Addr: a}
			if gone {
				known.Last = time.Unix(1, 0)
			}
			e.Addresses = append(e.Addresses, known)
		}
		return e
	}
	for _, c := range []struct {
		name string
		all  []dnscache.Entry
		want netip.Addr
	}{
		{"an IPv4 VIP", []dnscache.Entry{entry(vip, false, six, four)}, four},
		{"an IPv6 VIP alone", []dnscache.Entry{entry(vip6, false, four, six)}, six},
		{"DNS had it last", []dnscache.Entry{entry(vip6, true, four, six)}, six},
		{"one that pods may have kept goes before one they are never told", []dnscache.Entry{entry(vip6, true, six), entry(vip6, false, four)}, six},
		{"of no VIP's family", []dnscache.Entry{entry(vip6, false, four)}, four},
	} {
		if got, err := AddressOf(c.all, "api.partner.example"); got != c.want || err != nil {
			t.Errorf("%s: %v %v, want %s", c.name, got, err, c.want)
		}
	}
	for name, words := range map[string]string{"api.partner.example": "the gateways have no address for", "eu1.pay.example": "wildcard"} {
		if _, err := AddressOf([]dnscache.Entry{entry(vip, false)}, name); err == nil || !strings.Contains(err.Error(), words) {
			t.Errorf("%s: %v, want %q", name, err, words)
		}
	}
}
