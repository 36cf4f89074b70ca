package cluster

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"
)

var (
	carrier    = netip.MustParseAddr("192.0.2.10")
	someBlocks = Blocks{carrier: netip.MustParsePrefix("198.19.0.0/22"), netip.MustParseAddr("2001:db8::10"): netip.MustParsePrefix("2001:db8:1::/118")}
)

func viewWithRouteOf(addrs string) Snapshot {
	r := Route{Name: "tenant"}
	for _, a := range strings.Fields(addrs) {
		r.VIPs = append(r.VIPs, netip.MustParseAddr(a))
	}
	return Snapshot{Routes: []Route{r}}
}

func TestARouteNamesAnAddressOfABlock(t *testing.T) {
	for _, c := range []struct {
		addrs, want, problem string
		change               func(*Snapshot)
	}{
		{addrs: "198.19.0.7 2001:db8:1::7", want: "[192.0.2.10 2001:db8::10] [198.19.0.7 2001:db8:1::7]"},
		{addrs: "192.0.2.10", want: "[192.0.2.10] [192.0.2.10]"},
		{addrs: "198.19.4.0", want: "[198.19.4.0] [198.19.4.0]", problem: "(blocks: 198.19.0.0/22)"},
		{addrs: "198.19.0.7 198.19.0.8", want: "[192.0.2.10] [198.19.0.7]", problem: "198.19.0.8 is not used"},
		{"198.19.0.7", "[192.0.2.10] [198.19.0.7]", "no inbound connections", func(s *Snapshot) { s.Routes[0].Callbacks = []Callback{{}} }},
		{"198.19.0.7", "[198.19.0.7] [198.19.0.7]", "overlaps an address of Node n1", func(s *Snapshot) { s.Nodes = []Node{{Name: "n1", Addrs: s.Routes[0].VIPs}} }},
		{"198.19.0.7", "[192.0.2.10] [198.19.0.7]", "excluded from all routes", func(s *Snapshot) { s.Routes[0].Destinations = []Destination{{CIDR: someBlocks[carrier]}} }},
	} {
		s := viewWithRouteOf(c.addrs)
		if c.change != nil {
			c.change(&s)
		}
		plan, found := Build(s.WithBlocks(someBlocks), someBlocks.VIPs())
		r := plan.Routes[0]
		if got := fmt.Sprint(r.VIPs, r.EgressIPs()); got != c.want || (len(found) == 0) != (c.problem == "") || !strings.Contains(fmt.Sprint(found), c.problem) {
			t.Errorf("%s: got %s and %v, want %s and %q", c.addrs, got, found, c.want, c.problem)
		}
		if got := fmt.Sprint(s.Routes[0].VIPs); got != "["+c.addrs+"]" {
			t.Errorf("the view that is saved has %s", got)
		}
	}
}

func TestOnlyAGatewayThatLacksAUsedAddressIsImpaired(t *testing.T) {
	wider := netip.MustParsePrefix("198.19.0.0/21")
	for addr, want := range map[string]Faults{"198.19.0.7": 0, "198.19.4.7": Block, "198.19.8.7": 0} {
		plan, _ := Build(viewWithRouteOf(addr).WithBlocks(someBlocks), nil)
		if p := plan.CompareBlocks(carrier, "a", "b", "a", wider); p.Harm.Fault != want {
			t.Errorf("a route with %s: %v has the fault %q, want %q", addr, p, p.Harm.Fault, want)
		}
	}
}

func FuzzAdvertisedBlocks(f *testing.F) {
	if got := DecodeBlocks(append(someBlocks.Encode(), 0, 0, 9)); !maps.Equal(got, someBlocks) {
		f.Errorf("the advert gives %v", got)
	}
	f.Add(someBlocks.Encode()[:20])
	f.Fuzz(func(t *testing.T, advert []byte) {
		if blocks := DecodeBlocks(advert); !maps.Equal(DecodeBlocks(blocks.Encode()), blocks) {
			t.Errorf("%v changes in an advert", blocks)
		}
	})
}
