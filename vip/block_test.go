package vip_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/vip"
)

func TestBlocksAreReadOrRejectedWithTheReason(t *testing.T) {
	host := []vip.Interface{
		{Name: "eth0", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24")}},
		{Name: "eth1", Prefixes: []netip.Prefix{netip.MustParsePrefix("10.0.0.1/24")}},
	}
	var many string
	for i := range vip.MaxBlocks + 1 {
		many += fmt.Sprintf(" 192.0.2.%d,block=198.19.%[1]d.0/24", 10+i)
	}
	for _, c := range [][2]string{
		{"192.0.2.10,block=198.19.0.0/20,onlink,pace=10", ""},
		{"192.0.2.10,block=192.0.2.64/26", ""},
		{"2001:db8::10,routed,block=2001:db8:1::/116", ""},
		{"192.0.2.10,block=198.19.0.0/19", "more than 4096 addresses: give a /20"},
		{"2001:db8::10,block=2001:db8:1::/64", "give a /116"},
		{"192.0.2.10,block=198.19.0.1/22", "write 198.19.0.0/22"},
		{"192.0.2.10,block=198.19.0.1", "not a CIDR"},
		{"192.0.2.10,block=2001:db8::/120", "two families"},
		{"192.0.2.10,block=224.0.0.0/24", "no usable host addresses"},
		{"192.0.2.10,block=198.19.0.0/24,block=198.19.1.0/24", "given twice"},
		{"192.0.2.10,block=198.19.0.0/24,anchor=10.0.0.0/24", "a cloud VIP cannot"},
		{"192.0.2.10-192.0.2.11,block=198.19.0.0/24", "a range cannot"},
		{"192.0.2.10,pace=5", "add block="},
		{"192.0.2.10,block=198.19.0.0/24,pace=0", "from 1 to"},
		{"198.51.100.10,routed,block=198.19.0.0/24,onlink", "routed too"},
		{"192.0.2.10,block=198.19.0.0/22 192.0.2.11,block=198.19.3.0/24", "overlaps 198.19.0.0/22 of VIP 192.0.2.10"},
		{"192.0.2.10,block=192.0.2.64/26 192.0.2.65", "contains 192.0.2.65"},
		{"192.0.2.10,block=192.0.2.0/29", "this host's address on eth0"},
		{"192.0.2.10,block=192.0.2.128/25", "contains 192.0.2.254"},
		{"192.0.2.10,block=10.0.0.128/25", "in the subnet of eth1"},
		{"198.51.100.10,routed,block=192.0.2.64/26", "in the subnet of eth0"},
		{many, "33 blocks"},
	} {
		vips, err := vip.ParseAll(strings.Fields(c[0]))
		if err == nil {
			err = vips[0].CheckBlock(host, []netip.Addr{netip.MustParseAddr("192.0.2.254")})
		}
		if (err == nil) != (c[1] == "") || !strings.Contains(fmt.Sprint(err), c[1]) || (err == nil && vips[0].String() != c[0]) {
			t.Errorf("%s: got %v, %v, want the error %q", c[0], vips, err, c[1])
		}
	}
}

func TestAnAddressIsInUseWhileItIsNamedOrConnected(t *testing.T) {
	a := netip.MustParseAddr("198.19.0.1")
	all := []netip.Addr{a, a.Next(), a.Next().Next()}
	var use vip.BlockUse
	use.SetRouteAddrs(all, time.Second)
	use.SetRouteAddrs(all[:1], time.Minute)
	if use.RecordConnected(nil, time.Minute); !use.Has(all[1]) {
		t.Error("an address is dropped before its connections were counted")
	}
	use.RecordConnected(all[2:], time.Hour)
	if got := fmt.Sprint(use.ByUrgency()); got != "[198.19.0.3 198.19.0.1]" || use.Has(all[1]) {
		t.Errorf("in use: %s", got)
	}
}

func TestABlocksAddressesAreSampledInTurn(t *testing.T) {
	addr := func(c rune) netip.Addr { return netip.AddrFrom4([4]byte{198, 19, 0, byte(c)}) }
	addrs := func(letters string) (all []netip.Addr) {
		for _, c := range letters {
			all = append(all, addr(c))
		}
		return all
	}
	var s vip.BlockSampler
	for _, step := range []struct {
		used    string
		suspect rune
		want    string
	}{
		{"abcdefg", 0, "abcde"},
		{"abcdefg", 'e', "fgabce"},
		{"abcdfgh", 'e', "hdfga"},
		{"a", 'a', "a"},
		{"", 'a', ""},
	} {
		if got := s.Next(addrs(step.used), addr(step.suspect)); !slices.Equal(got, addrs(step.want)) {
			t.Errorf("%+v: got %v", step, got)
		}
	}
}
