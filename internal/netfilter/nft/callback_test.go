package nft_test

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// called is a table that lets some of the pods connect to ports of an address, where the servers of the three ways answer.
func called(family inet.Family, at string, ports []nf.BalancedPort, byTCP, byUDP []nf.Target) nf.Table {
	vip, none := netip.MustParseAddr(at), masked(0)
	sources := []nf.Source{{Addr: vip, Protocol: 6, Port: 443}, {Addr: vip, Protocol: 17, Port: 443, Class: 1}, {Addr: vip, Protocol: 17, Port: 444, Class: 1}}
	return nf.Table{
		Name: tableName, Family: family, Counters: []string{"refused", "nobody", "midway"},
		Classifiers: []nf.Classifier{{
			Name: "callers", Inbound: true, Sources: sources, Classes: [][]nf.Target{byTCP, byUDP},
		}},
		LoadBalancers: []nf.LoadBalancer{{Name: "called", Ports: ports}},
		Chains: []nf.Chain{
			{Name: "admit", Hook: nf.PreroutingMangle, Rules: []nf.Rule{
				{Match: nf.Match{Dst: vip, State: nf.MidStream}, Count: "midway", Action: nf.Drop{}},
				{Match: nf.Match{Dst: vip, State: nf.New}, Action: nf.Classify{By: "callers"}},
				{Match: nf.Match{Dst: vip, ConnMark: &none}, Count: "refused", Action: nf.Drop{}},
			}},
			{Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
				{Match: nf.Match{Dst: vip}, Action: nf.DNAT{By: "called"}},
				{Match: nf.Match{Dst: vip}, Count: "nobody", Action: nf.Drop{}},
			}},
		},
	}
}

// TestCallers checks who gets to a port, and that the others hear nothing.
func TestCallers(t *testing.T) {
	l := newLab(t)
	at, other := netip.MustParseAddr(vip), "192.0.2.11"
	answer := func(a netip.Addr, protocol uint8, port uint16, by ...string) nf.BalancedPort {
		out := nf.BalancedPort{Addr: a, Protocol: protocol, Port: port}
		for _, to := range by {
			out.By = append(out.By, netip.MustParseAddrPort(to))
		}
		return out
	}
	table := called(inet.IPv4, vip,
		[]nf.BalancedPort{answer(at, 6, 443, servers[0]+":8080"), answer(at, 17, 443, servers[0]+":444"), answer(at, 17, 444)},
		[]nf.Target{target(markB, pods[0]+"/31")}, []nf.Target{target(markB, pods[0]+"/31"), target(markB, pods[2]+"/32")})
	l.apply(table)
	for _, c := range []struct{ way, network, src, port string }{
		{"out", "tcp", pods[0], ":443"},
		{"out", "udp", pods[1], ":443"},
		{"out", "udp", pods[2], ":443"},
		{"", "udp", pods[3], ":443"},
		{"", "udp", pods[0], ":444"}, // nobody answers
		{"", "udp", pods[0], ":445"},
	} {
		if seen := l.via(c.way, c.network, c.src, vip+c.port).seen.Addr(); c.way != "" && seen != netip.MustParseAddr(c.src) {
			t.Errorf("%s is seen as %s", c.src, seen)
		}
	}
	if _, err := l.dialBy(net.Dialer{Timeout: silence}, "tcp", pods[2], 0, vip+":443"); err == nil {
		t.Errorf("%s gets to the port by TCP", pods[2])
	}
	if counts := l.counted(tableName); counts["nobody"] != 1 || counts["refused"] < 3 || counts["midway"] != 0 {
		t.Errorf("counted %v", counts)
	}

	t.Run("a packet that begins nothing", func(t *testing.T) {
		known, err := l.dial("tcp", pods[0], 0, vip+":443")
		if err != nil {
			t.Fatal(err)
		}
		known.must("out")
		l.run(l.router, "conntrack", "-D", "-p", "tcp", "-d", vip)
		if _, _, err := known.ask(silence); err == nil {
			t.Error("it was answered")
		}
		if counts := l.counted(tableName); counts["midway"] == 0 {
			t.Errorf("counted %v", counts)
		}
	})

	t.Run("IPv6", func(t *testing.T) {
		six := netip.MustParseAddr(vip6)
		l.apply(called(inet.IPv6, vip6, []nf.BalancedPort{answer(six, 6, 443, "["+server6+"]:8080"), answer(six, 17, 443, "["+server6+"]:8080")},
			[]nf.Target{target(markB, pods6[0]+"/128")}, []nf.Target{target(markB, pods6[0]+"/128")}))
		for _, network := range []string{"tcp", "udp"} {
			if seen := l.via("out", network, pods6[0], "["+vip6+"]:443").seen.Addr(); seen != netip.MustParseAddr(pods6[0]) {
				t.Errorf("%s is seen as %s", network, seen)
			}
		}
		l.via("", "udp", pods6[1], "["+vip6+"]:443")
		l.via("", "udp", pods[3], vip+":443") // the other family is as it was
	})

	t.Run("spread", func(t *testing.T) {
		// The servers of the other two ways answer at addresses of their own.
		l.batch(l.router, "route add "+servers[1]+"/32 via 198.18.1.100", "route add "+servers[2]+"/32 via 198.18.2.100")
		all := []string{servers[0] + ":443", servers[1] + ":443", servers[2] + ":443"}
		table.LoadBalancers[0].Ports = []nf.BalancedPort{answer(at, 17, 443, all...), answer(netip.MustParseAddr(other), 17, 443, all[0])}
		l.apply(table)
		const calls = 120
		got := map[string]int{}
		for range calls {
			talk, err := l.dial("udp", pods[0], 0, vip+":443")
			if err != nil {
				t.Fatal(err)
			}
			first, _, err := talk.ask(patience)
			if err != nil {
				t.Fatal(err)
			}
			got[first.way]++
			talk.must(first.way) // a connection stays where it is
		}
		for _, way := range ways {
			if got[way] < calls/3/4 { // by chance less often than once in a billion
				t.Errorf("of %d connections each got %v", calls, fmt.Sprint(got))
			}
		}
	})
}

// A client keeps its endpoint while others come and go. A host without the clients' sets chooses the same endpoint.
func TestAffinity(t *testing.T) {
	l := newLab(t)
	l.batch(l.router, "route add "+servers[1]+"/32 via 198.18.1.100", "route add "+servers[2]+"/32 via 198.18.2.100")
	anyone := []nf.Target{target(markB, "0.0.0.0/0")}
	reached := func(affinity time.Duration, by ...int) (all []string) {
		t.Helper()
		port := nf.BalancedPort{Addr: netip.MustParseAddr(vip), Protocol: 6, Port: 443, Affinity: affinity}
		for _, i := range by {
			port.By = append(port.By, netip.MustParseAddrPort(servers[i]+":443"))
		}
		l.apply(called(inet.IPv4, vip, []nf.BalancedPort{port}, anyone, anyone))
		for _, pod := range pods {
			talk, err := l.dial("tcp", pod, 0, vip+":443")
			if err != nil {
				t.Fatal(err)
			}
			a, _, err := talk.ask(patience)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, a.way)
		}
		return all
	}
	hashed := reached(time.Hour, 0, 1, 2)
	reached(0, 0) // deletes the sets
	if again := reached(time.Hour, 0, 1, 2); !slices.Equal(again, hashed) {
		t.Errorf("without the sets the clients reach %v, before %v", again, hashed)
	}
	only := (slices.Index(ways, hashed[0]) + 1) % 3 // not the first client's by the hash
	moved := reached(time.Hour, only)
	if kept := reached(time.Hour, 0, 1, 2); !slices.Equal(kept, moved) || moved[0] != ways[only] {
		t.Errorf("with more endpoints the clients reach %v, before %v", kept, moved)
	}
	l.run(l.router, "nft", "flush", "chain", "ip", tableName, "_answer")
	if repaired := reached(time.Hour, 0, 1, 2); !slices.Equal(repaired, moved) {
		t.Errorf("after a repair the clients reach %v, want %v", repaired, moved)
	}
}

// When an endpoint leaves a large spread, every range changes, and the map is flushed and filled again.
func TestALargeSpreadChanges(t *testing.T) {
	l := newLab(t)
	at, anyone := netip.MustParseAddr(vip), []nf.Target{target(markB, "0.0.0.0/0")}
	ports := []nf.BalancedPort{{Addr: at, Protocol: 6, Port: 443}, {Addr: at, Protocol: 17, Port: 443, By: []netip.AddrPort{netip.MustParseAddrPort(servers[0] + ":443")}}}
	for port := range uint16(600) {
		ports[0].By = append(ports[0].By, netip.AddrPortFrom(netip.MustParseAddr(servers[0]), 10000+port))
	}
	l.apply(called(inet.IPv4, vip, ports, anyone, anyone))
	ports[0].By = ports[1].By
	l.apply(called(inet.IPv4, vip, ports, anyone, anyone))
	l.via("out", "tcp", pods[0], vip+":443")
	l.via("out", "udp", pods[0], vip+":443") // its element was not to change
}
