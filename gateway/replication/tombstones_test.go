package replication

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/flows"
)

// A holder with an older view may tell of callbacks that are over here, and one with a newer view of some that this
// one has not heard of.
func TestWhatIsOverIsNotTakenOver(t *testing.T) {
	caller, vip, pod := netip.MustParseAddr("198.51.100.7"), netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.244.1.10")
	f := flows.Flow{Key: flows.Key{Src: caller, Dst: vip, SrcPort: 40000, DstPort: 443, Protocol: 6}, To: netip.AddrPortFrom(pod, 8443)}
	plan := func(from ...string) cluster.Plan {
		p := cluster.Plan{Routes: []cluster.PlannedRoute{{ID: 7}}}
		for _, text := range from {
			p.Callbacks = append(p.Callbacks, cluster.PlannedCallback{VIP: vip, Protocol: cluster.TCP, Port: 443, Service: "shop/hooks", From: []netip.Prefix{netip.MustParsePrefix(text)}})
		}
		return p
	}
	var e tombstones
	for _, c := range []struct {
		name         string
		before, plan cluster.Plan
		over         []netip.Addr
		want         bool
	}{
		{"not heard of yet", plan(), plan(), nil, false},
		{"admitted", plan(), plan("198.51.100.0/24"), nil, false},
		{"admitted as one of more", plan("198.51.100.0/24"), plan("198.51.0.0/16"), nil, false},
		{"admitted no more", plan("198.51.0.0/16"), plan("203.0.113.0/24"), nil, true},
		{"admitted again", plan("203.0.113.0/24"), plan("198.51.0.0/16"), nil, false},
		{"without its Service", plan("198.51.0.0/16"), plan(), nil, true},
		{"in a later view", plan(), plan(), nil, true},
		{"with a Service again, and without its pod", plan(), plan("198.51.0.0/16"), []netip.Addr{pod}, true},
	} {
		e.update(c.over, cluster.Owners{}, c.before, c.plan)
		if got := e.has(f); got != c.want {
			t.Errorf("%s: over %t", c.name, got)
		}
	}
	f = flows.Flow{Key: flows.Key{Src: pod, Dst: caller}}
	if e.deletedPodAddrs = nil; e.has(f) {
		t.Error("a pod's own connection is taken for a callback")
	}
	f.Mark = 7 << 16
	if e.update(nil, cluster.Owners{}, plan(), cluster.Plan{}); !e.has(f) {
		t.Error("a connection outlives its route")
	}
}

func TestAFlowToAnEndpointThatLeftIsNotTakenOver(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	blue, green, newer := netip.MustParseAddrPort("10.244.1.10:514"), netip.MustParseAddrPort("10.244.1.11:514"), netip.MustParseAddrPort("10.244.1.12:514")
	plan := func(pod netip.AddrPort) cluster.Plan {
		return cluster.Plan{Callbacks: []cluster.PlannedCallback{{VIP: vip, Protocol: cluster.UDP, Port: 514, Pods: []netip.AddrPort{pod}}}}
	}
	var e tombstones
	e.update(nil, cluster.Owners{}, plan(blue), plan(green))
	e.update(nil, cluster.Owners{}, plan(green), plan(green))
	for to, want := range map[netip.AddrPort]bool{blue: true, green: false, newer: false} {
		if got := e.has(flows.Flow{Key: flows.Key{Src: netip.MustParseAddr("198.51.100.7"), Dst: vip, DstPort: 514, Protocol: 17}, To: to}); got != want {
			t.Errorf("a flow to %s: over %t", to, got)
		}
	}
}

func TestAFlowWithItsRoutesFormerIDIsTakenOver(t *testing.T) {
	before := cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "goes", ID: 7}, {Name: "stays", ID: 8}}}
	var e tombstones
	e.update(nil, cluster.Owners{}, before, cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "stays", ID: 7}}})
	changes := []flows.Change{{Flow: flows.Flow{Mark: 8<<16 | 0x100}}, {Flow: flows.Flow{Mark: 7<<16 | 0x100}}}
	e.renumber(netip.Addr{}, changes)
	for _, c := range changes {
		if e.has(c.Flow) || c.Flow.Mark != 7<<16|0x100 {
			t.Errorf("the flow has the mark %#x, and is over: %t", c.Flow.Mark, e.has(c.Flow))
		}
	}
}

func TestAFlowOfARenamedRouteIsTakenOver(t *testing.T) {
	vip, pod, partner := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.244.1.10"), netip.MustParsePrefix("203.0.113.5/32")
	var e tombstones
	e.update(nil, cluster.Owners{}, cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "old", ID: 7}}}, cluster.Plan{
		Routes:    []cluster.PlannedRoute{{Name: "new", ID: 8, VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: partner}}}},
		Pods:      []cluster.PlannedPod{{Addr: pod, Routes: []int{0}}},
		Callbacks: []cluster.PlannedCallback{{VIP: vip, Protocol: cluster.TCP, Port: 443, Route: 8, From: []netip.Prefix{partner}, Service: "shop/hooks"}},
	})
	endpoint := netip.AddrPortFrom(pod, 8443)
	for f, passes := range map[flows.Flow]bool{
		{Key: flows.Key{Src: pod, Dst: partner.Addr()}}:                        true,
		{Key: flows.Key{Src: pod, Dst: partner.Addr()}, BlockAddr: vip.Next()}: false,
		{Key: flows.Key{Src: pod, Dst: partner.Addr().Next()}}:                 false,
		{Key: flows.Key{Src: pod.Next(), Dst: partner.Addr()}}:                 false,
		{Key: flows.Key{Src: partner.Addr(), Dst: vip}, To: endpoint}:          true,
		{Key: flows.Key{Src: partner.Addr().Next(), Dst: vip}, To: endpoint}:   false,
	} {
		f.Protocol = 6
		f.DstPort = 443
		f.Mark = 7 << 16
		changes := []flows.Change{{Flow: f}}
		e.renumber(vip, changes)
		if got := changes[0].Flow; e.has(got) == passes || (passes && got.Mark != 8<<16) {
			t.Errorf("%+v has the mark %#x, and is over: %t", f, got.Mark, e.has(got))
		}
	}
}

func TestACallbackAtAVIPThatLeftItsRouteIsTakenOver(t *testing.T) {
	left, stays := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	plan := func(from string, vip netip.Addr) cluster.Plan {
		return cluster.Plan{
			Routes:    []cluster.PlannedRoute{{ID: 7, VIPs: []netip.Addr{vip}}},
			Callbacks: []cluster.PlannedCallback{{VIP: vip, Protocol: cluster.TCP, Port: 443, Service: "shop/hooks", From: []netip.Prefix{netip.MustParsePrefix(from)}}},
		}
	}
	f := flows.Flow{
		Key:  flows.Key{Src: netip.MustParseAddr("198.51.100.7"), Dst: left, DstPort: 443, Protocol: 6},
		Mark: 7 << 16, To: netip.MustParseAddrPort("10.244.1.10:443"),
	}
	var e tombstones
	if e.update(nil, cluster.Owners{}, plan("198.51.100.0/24", left), plan("198.51.100.0/24", stays)); e.has(f) {
		t.Error("the callback is over, although its route allows the caller")
	}
	if e.update(nil, cluster.Owners{}, plan("198.51.100.0/24", stays), plan("203.0.113.0/24", stays)); !e.has(f) {
		t.Error("the callback outlives the consent to its caller")
	}
}
