package cluster

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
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

func TestWhichHostsInABlockAreHeld(t *testing.T) {
	vip, host := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.150")
	pod := netip.MustParseAddr("10.244.1.10")
	only, subnet := netip.PrefixFrom(host, 32), netip.MustParsePrefix("192.0.2.0/24")
	for name, c := range map[string]struct {
		edit func(*Snapshot)
		held bool
	}{
		"a wide destination":  {func(*Snapshot) {}, true},
		"a narrow one":        {func(s *Snapshot) { s.Routes[0].Destinations[0].CIDR = only }, true},
		"an exception":        {func(s *Snapshot) { s.Routes[0].Destinations[0].Except = []netip.Prefix{only} }, false},
		"a wide exception":    {func(s *Snapshot) { s.Routes[0].Destinations[0].Except = []netip.Prefix{subnet} }, false},
		"failClosed is false": {func(s *Snapshot) { s.Routes[0].FailOpen = true }, false},
		"a node":              {func(s *Snapshot) { s.Nodes = []Node{{Name: "n2", Addrs: []netip.Addr{host}}} }, false},
		"an internal CIDR":    {func(s *Snapshot) { s.Internal = []netip.Prefix{subnet} }, false},
	} {
		everything := []Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}}
		s := Snapshot{
			Namespaces: []Namespace{{Name: "shop"}},
			Pods:       []Pod{{Namespace: "shop", Name: "pay", Node: "n1", Addrs: []netip.Addr{pod}}},
			Routes:     []Route{{Name: "all", VIPs: []netip.Addr{vip}, PodSelector: &Selector{}, Destinations: everything}},
		}
		c.edit(&s)
		s.Nodes = append(s.Nodes, Node{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}})
		s = s.WithBlocks(Blocks{vip: netip.MustParsePrefix("192.0.2.128/27")})
		plan, _ := Build(s, nil)
		unknown := UnknownPodRanges{Ranges: []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}}
		var kinds []HoldKind
		for _, h := range (NodeView{Snapshot: s, Plan: plan, PodRanges: unknown}).Holds() {
			to := netfilter.Cover(slices.Concat(h.To.DefaultTargets, slices.Concat(h.To.Classes...)), h.To.Except...)
			if slices.ContainsFunc(to, only.Overlaps) {
				kinds = append(kinds, h.Kind)
			}
		}
		if want := map[bool][]HoldKind{true: {HoldInBlock, HoldUnknownInBlock}}[c.held]; !slices.Equal(kinds, want) {
			t.Errorf("%s: the holds are %v, want %v", name, kinds, want)
		}
	}
}

func TestOtherPodsAreHeldFromAHostInABlock(t *testing.T) {
	vip, host, pod := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.150"), netip.MustParseAddr("10.244.1.10")
	only := netip.PrefixFrom(host, 32)
	mistyped := func(s *Snapshot) { s.Pods[0].Annotated, s.Pods[0].Annotation = true, "missing" }
	exclusive := func(s *Snapshot) { s.Routes[0].Exclusive = true }
	noRoute := func(s *Snapshot) { s.Routes = nil }
	narrow := func(s *Snapshot) { s.Routes[0].Destinations[0].CIDR = only }
	excepted := func(s *Snapshot) { s.Routes[0].Destinations[0].Except = []netip.Prefix{only} }
	implied := func(s *Snapshot) { s.Routes[0].Destinations[0].CIDR = netip.MustParsePrefix("::/0") }
	node := func(s *Snapshot) { s.Nodes = append(s.Nodes, Node{Name: "n2", Addrs: []netip.Addr{host}}) }
	type edits = []func(*Snapshot)
	for name, c := range map[string]struct {
		edits edits
		held  bool
	}{
		"a pod without a route":         {nil, false},
		"a mistyped annotation":         {edits{mistyped}, true},
		"a mistyped one, with no route": {edits{mistyped, noRoute}, true},
		"a mistyped one, to a node":     {edits{mistyped, node}, false},
		"an exclusive route":            {edits{exclusive}, true},
		"a narrow exclusive route":      {edits{exclusive, narrow}, true},
		"its exception":                 {edits{exclusive, excepted}, false},
		"its implied destination":       {edits{exclusive, implied}, false},
		"an exclusive route, to a node": {edits{exclusive, node}, false},
	} {
		everything := []Destination{{CIDR: netip.MustParsePrefix("0.0.0.0/0")}}
		s := Snapshot{
			Nodes:      []Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
			Namespaces: []Namespace{{Name: "shop"}},
			Pods:       []Pod{{Namespace: "shop", Name: "web", Node: "n1", Addrs: []netip.Addr{pod}}},
			Routes:     []Route{{Name: "all", VIPs: []netip.Addr{vip}, Destinations: everything}},
		}
		for _, edit := range c.edits {
			edit(&s)
		}
		s = s.WithBlocks(Blocks{vip: netip.MustParsePrefix("192.0.2.128/27")})
		plan, found := Build(s, nil)
		view := NodeView{Snapshot: s, Plan: plan.Of(inet.IPv4), PlanProblems: found}
		view.PodRanges.Known = []netip.Addr{pod}
		held := slices.ContainsFunc(view.Holds(), func(h Hold) bool {
			to := netfilter.Cover(h.To.DefaultTargets, h.To.Except...)
			return slices.Contains(h.From.Pods, pod) && slices.ContainsFunc(to, only.Overlaps)
		})
		if held != c.held {
			t.Errorf("%s: held is %t", name, held)
		}
	}
}
