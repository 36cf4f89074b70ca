package usage

import (
	"fmt"
	"log/slog"
	"net/netip"
	"reflect"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/status"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip/layer2"
)

// What a status says of connections and ports is what the kernel's zone has, by VIP and by
// route; what nobody has any more is gone at the next count. A callback is a connection and takes no port.
func TestCensusCountsTheZoneByVIPAndRoute(t *testing.T) {
	netns.Test(t)
	const zone = 51
	var (
		first, second = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
		pod           = netip.MustParseAddr("10.244.1.10")
		none          uint16 // the route of what no route admitted
	)
	insert := func(in, route uint16, vip netip.Addr, port uint16, to string) conntrack.Entry {
		t.Helper()
		at := netip.MustParseAddrPort(to)
		e := conntrack.Entry{Zone: in, Mark: uint32(route)<<16 | 0x100, Timeout: time.Hour, Status: conntrack.SeenReply,
			Original: conntrack.Tuple{Src: pod, Dst: at.Addr(), Protocol: unix.IPPROTO_UDP, SrcPort: port, DstPort: at.Port()}}
		e.Reply = e.Original.Inverse()
		e.Reply.Dst, e.Reply.DstPort = vip, port+1
		if err := conntrack.Insert(e); err != nil {
			t.Fatal(err)
		}
		return e
	}
	const bank, shop, other = "203.0.113.5:443", "203.0.113.5:53", "203.0.113.9:443"
	ended := []conntrack.Entry{insert(zone, 7, first, 5000, bank), insert(zone, 7, first, 5001, bank)}
	insert(zone, 7, first, 5002, shop)
	insert(zone, 9, first, 5003, bank) // another route's, of the same VIP's ports towards the bank
	insert(zone, 9, second, 5004, bank)
	insert(zone, 9, second, 5005, other)
	insert(zone, 9, second, 5006, other)
	insert(zone, none, second, 5007, shop)
	callback := conntrack.Entry{Zone: zone, Mark: 7<<16 | 0x100, Timeout: time.Hour, Status: conntrack.SeenReply,
		Original: conntrack.Tuple{Src: netip.MustParseAddr("203.0.113.5"), Dst: first, Protocol: unix.IPPROTO_UDP, SrcPort: 443, DstPort: 5100}}
	callback.Reply = callback.Original.Inverse()
	callback.Reply.Src, callback.Reply.SrcPort = pod, 8443
	if err := conntrack.Insert(callback); err != nil {
		t.Fatal(err)
	}
	// More destinations than are told of, each with less than the fullest: it is none of these
	// whatever the order they are met in.
	for i := range destinationsPerVIP {
		insert(zone, 9, second, 6000+2*uint16(i), fmt.Sprintf("203.0.113.%d:443", 100+i))
	}
	insert(zone+1, 7, first, 5008, bank) // the host's own

	c := New(part.Env{SNAT: snat.Config{Zone: zone, NodePorts: nf.Ports{First: 30000, Last: 32767}}, Reapply: func() {}, Log: slog.New(slog.DiscardHandler)},
		Config{OnPartnersInUse: func(map[netip.Addr]bool) {}})
	count := func(minute time.Duration) {
		t.Helper()
		if err := c.count(t.Context(), minute*time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	// Not in the order of the routes' numbers; one has no connections.
	planned := []cluster.PlannedRoute{{ID: 9}, {ID: 8}, {ID: 7}}
	const usable = 30000 - 1024 // below the NodePorts
	ports := func(to string, used int) *status.Ports {
		return &status.Ports{Destination: to + "/udp", Used: used, Usable: usable}
	}
	type use struct {
		to   string
		used int
	}
	// expect compares the routes, and of each VIP the number of connections and the fullest.
	expect := func(when string, inFirst, inSecond int, ofFirst, ofSecond []use, want []status.Route) {
		t.Helper()
		vips, routes := []status.VIP{{Addr: second}, {Addr: first}}, make([]status.Route, len(planned))
		c.describe(vips, routes, planned)
		if !reflect.DeepEqual(routes, want) {
			t.Errorf("%s the routes have %+v, want %+v", when, routes, want)
		}
		for i, uses := range [][]use{ofSecond, ofFirst} {
			for j, u := range uses {
				if j >= len(vips[i].Ports) || vips[i].Ports[j].Ports != *ports(u.to, u.used) {
					t.Errorf("%s %s has %+v, want %+v", when, vips[i].Addr, vips[i].Ports, uses)
					break
				}
			}
		}
		if vips[0].Connections != inSecond || vips[1].Connections != inFirst {
			t.Errorf("%s the VIPs have %d and %d connections, want %d and %d", when, vips[1].Connections, vips[0].Connections, inFirst, inSecond)
		}
		if len(ofSecond) > 0 && len(vips[0].Ports) != destinationsPerVIP {
			t.Errorf("%s %s has %d destinations, want the %d fullest", when, second, len(vips[0].Ports), destinationsPerVIP)
		}
	}
	expect("before it counted", 0, 0, nil, nil, make([]status.Route, 3))

	all := []status.Route{{Connections: 14, Fullest: ports(bank, 3)}, {}, {Connections: 4, Fullest: ports(bank, 3)}}
	for minute := range 3 {
		count(time.Duration(minute))
		expect("at first", 5, 14, []use{{bank, 3}, {shop, 1}}, []use{{other, 2}}, all)
	}
	for _, e := range ended {
		if err := conntrack.Delete(e); err != nil {
			t.Fatal(err)
		}
	}
	expect("until the next count", 5, 14, []use{{bank, 3}, {shop, 1}}, []use{{other, 2}}, all)
	count(3)
	expect("after the bank's have ended", 3, 14, []use{{bank, 1}, {shop, 1}}, []use{{other, 2}},
		[]status.Route{{Connections: 14, Fullest: ports(other, 2)}, {}, {Connections: 2, Fullest: ports(shop, 1)}})
	vips := []status.VIP{{Addr: first}}
	c.describe(vips, nil, nil)
	if growth := vips[0].Ports[0].GrowthPerSecond; growth >= 0 { // from 3 to 1 within three minutes
		t.Errorf("the bank's ports grow by %v in a second, want less than nothing", growth)
	}
}

func TestCensusWaitsWhileAVIPMoves(t *testing.T) {
	at := func(since ...time.Duration) *Census {
		return New(part.Env{States: func() (all []election.Status) {
			for _, s := range since {
				all = append(all, election.Status{Since: s})
			}
			return all
		}}, Config{})
	}
	const now = time.Hour
	for _, c := range []struct {
		census *Census
		want   time.Duration
	}{{at(), 0}, {at(0, now-time.Minute), 0}, {at(now-300*time.Millisecond, 0), 700 * time.Millisecond}} {
		if got := c.census.holderChangeLeft(now); got != c.want {
			t.Errorf("it waits for %v, want %v", got, c.want)
		}
	}
}

// One connection that is answered is enough, and one count may have caught a connection on its way. Datagrams may want no answer.
func TestCensusNotesPartnersThatDoNotAnswer(t *testing.T) {
	netns.Test(t)
	const zone = 51
	vip := netip.MustParseAddr("192.0.2.10")
	insert := func(protocol uint8, port uint16, to string, status uint32) {
		t.Helper()
		at := netip.MustParseAddrPort(to)
		e := conntrack.Entry{Zone: zone, Mark: 7<<16 | 0x100, Timeout: time.Hour, Status: status,
			Original: conntrack.Tuple{Src: netip.MustParseAddr("10.244.1.10"), Dst: at.Addr(), Protocol: protocol, SrcPort: port, DstPort: at.Port()}}
		e.Reply = e.Original.Inverse()
		e.Reply.Dst = vip
		if err := conntrack.Insert(e); err != nil {
			t.Fatal(err)
		}
	}
	insert(unix.IPPROTO_TCP, 5000, "203.0.113.5:443", 0)
	insert(unix.IPPROTO_TCP, 5001, "203.0.113.5:443", 0)
	insert(unix.IPPROTO_TCP, 5002, "203.0.113.6:443", 0)
	insert(unix.IPPROTO_TCP, 5003, "203.0.113.6:443", conntrack.SeenReply)
	insert(unix.IPPROTO_UDP, 5004, "203.0.113.7:514", 0)

	h, err := layer2.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	c := New(part.Env{Host: h, SNAT: snat.Config{Zone: zone}, Reapply: func() {}, Log: slog.New(slog.DiscardHandler)}, Config{OnPartnersInUse: func(map[netip.Addr]bool) {}})
	planned := []cluster.PlannedRoute{{ID: 7, Name: "payments"}}
	for count, want := range []string{"[]", "[EgressRoute payments: no reply from 203.0.113.5:443/tcp on any of 2 connections: " +
		"the partner is down, or its firewall does not allow 192.0.2.10]"} {
		if err := c.count(t.Context(), time.Duration(count)*countEvery); err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(c.notes(planned)); got != want {
			t.Errorf("after %d counts it notes %s, want %s", count+1, got, want)
		}
	}
}
