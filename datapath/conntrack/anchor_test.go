package conntrack_test

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/netns"
)

// The server's namespace plays the cloud, which maps the VIP to one gateway's anchor at a time.
func TestEachGatewayPutsItsOwnAnchorIntoAConnection(t *testing.T) {
	l := newTakeover(t)
	anchors := map[*netns.NS]netip.Addr{l.a: netip.MustParseAddr("198.18.1.10"), l.b: netip.MustParseAddr("198.18.3.10")}
	for gw, anchor := range anchors {
		l.run(gw, fmt.Sprintf("ip addr add %s/24 dev out", anchor))
		l.must(gw, "nft", fmt.Sprintf(`flush chain ip gateway out; add rule ip gateway out oif out snat to %s;
			add rule ip gateway zones iif out ip daddr %[1]s ct zone set %d; add rule ip gateway input ip daddr %[1]s drop`, anchor, zone))
	}
	associate := func(gw *netns.NS) {
		l.route(gw)
		l.must(l.server, "nft", fmt.Sprintf(`flush ruleset; table ip cloud {
			chain in { type filter hook input priority raw; ip saddr != %[1]s drop; ip saddr set %[2]s; }
			chain out { type route hook output priority raw; ip daddr %[2]s ip daddr set %[1]s; }
		}`, anchors[gw], vip))
	}
	l.do(l.server, func() error { return l.server.Sysctls("ipv4/ip_early_demux=0") })
	associate(l.a)
	pod, srv := l.connect(podA, 40000)
	accept, _ := l.called()
	l.must(l.a, "nft", fmt.Sprintf("add rule ip callbacks pods ip daddr %s tcp dport 443 dnat to %s:%d", anchors[l.a], podA, calledPort))
	caller, called := l.call("tcp4", 40000, 443), accept()

	var told []flows.Change
	l.do(l.a, func() error {
		all, err := conntrack.Scope{VIP: vip, Anchor: anchors[l.a], Zone: zone}.Flows()
		for _, f := range all {
			if told = append(told, flows.Change{Op: flows.Put, Flow: f}); f.Callback() && f.Dst != vip {
				t.Errorf("the callback is replicated as one to %s", f.Dst)
			}
		}
		return err
	})
	l.do(l.b, func() error {
		w, err := conntrack.NewWriter()
		if err != nil {
			return err
		}
		defer w.Close()
		return conntrack.Scope{VIP: vip, Anchor: anchors[l.b], Zone: zone}.Apply(w, told, func(conntrack.Entry) time.Duration { return time.Hour })
	})
	copies := l.entries(l.b)
	if len(copies) != 2 {
		t.Fatalf("the standby has %v, want 2 entries", copies)
	}
	for _, e := range copies {
		if public := (conntrack.Anchors{anchors[l.b]: vip}).Public(&e); e.VIP() != anchors[l.b] || public.VIP() != vip {
			t.Fatalf("the standby has %s answered as %s, which stands for %s", e.Original, e.Reply, public.VIP())
		}
	}
	associate(l.b)
	for _, d := range []struct{ from, to net.Conn }{{srv, pod}, {pod, srv}, {caller, called}, {called, caller}} {
		if err := say(d.from, d.to, "after the takeover"); err != nil {
			t.Fatal(err)
		}
	}
}
