package e2e

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
)

// These tests are about the other services of a holder's host.

func TestTheHostsDNATOpensNothingAtAVIP(t *testing.T) {
	t.Parallel()
	block := netip.MustParsePrefix("192.0.2.128/30")
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Blocks: map[netip.Addr]netip.Prefix{theVIP: block, theVIP6: lab.TwinRange(block)}}, families)
	w.begin()
	container := unselected(1)
	w.accepts(container)
	w.nft("n1", fmt.Sprintf(`table inet published {
		chain marks { type filter hook prerouting priority -160; udp dport %d ct mark set 0x1000 meta mark set 1; }
		chain ports { type nat hook prerouting priority -110; th dport %[1]d dnat ip to %s; th dport %[1]d dnat ip6 to %[3]s; }
	}`, bystanderPort, w.addrOf(container), lab.Twin(w.addrOf(container))))
	w.connectsInBothFamilies(lab.Router, families[0].node(1))
	w.nft(container, fmt.Sprintf(`table inet watch { chain in { type filter hook input priority 0;
		udp dport %[1]d counter name arrived; tcp flags syn counter name arrived; }; counter arrived { }; }`, bystanderPort))
	refused := func() int {
		listing, err := w.Exec(container, "nft", "list counter inet watch arrived")
		w.must(err)
		if n := w.numberAfter(listing, "packets "); n > 0 {
			t.Fatalf("%d packets to a VIP or a block have reached the published port", n)
		}
		return int(w.dropped(lab.Gateway, 1)[snat.RefusedUnmatched].Packets)
	}
	isClosed := func() {
		for _, f := range families {
			w.seenEventually(selected(2), f.partner, f.vip)
			w.sh(lab.Router, "ip route replace %s via %s", f.inFamily(block.Addr()), f.vip)
			for _, addr := range []netip.Addr{f.vip, f.inFamily(block.Addr())} {
				to := netip.AddrPortFrom(addr, bystanderPort)
				w.grows("refused datagrams", 1, refused, func() { w.sendDatagram(lab.Router, to, []byte("scan")) })
				w.grows("refused SYNs", 1, refused, func() { _, _ = w.Dial(lab.Router, to, 50*time.Millisecond) })
			}
			w.pings(lab.Router, f.vip)
		}
	}
	isClosed()
	_, err := w.Serve(unselected(2))
	w.must(err)
	w.called(families, 2)
	w.await(func() error {
		_, err := w.calls(partner, netip.AddrPortFrom(theVIP, callbackPort))
		return err
	})
	isClosed()
}

func TestPodsReachAFurtherAddressOfTheHolder(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Everyday: true}, families)
	w.must(w.Manifests.WriteRoute("payments", routeToEverything(theVIP, theVIP6)))
	floating := netip.MustParseAddr("192.0.2.100")
	w.sh("n1", "%s", addTwins("eth0", netip.PrefixFrom(floating, 32))+" preferred_lft 0")
	w.must(w.ServeOn("n1", floating, lab.Twin(floating)))
	w.begin()
	vips := networksWorld{world: w, vips: w.Options.VIPs}
	var streams []*lab.Stream
	for _, holder := range []int{2, 1, 3} {
		vips.moveTo(holder)
		for _, f := range families {
			to := f.inFamily(floating)
			w.sees(selected(3), to, f.vip)
			w.pings(selected(3), to)
			w.pings("n1", f.vip)
			s, err := w.StartStream(selected(3), to, pace)
			w.must(err)
			streams = append(streams, s)
			f.partner = to
			w.transfers(selected(3), f, 1<<20)
		}
		w.survive(streams)
		w.content(lab.Gateway, holder)
	}
}

func TestStatusAdvisesExceptForAPublishedPortOfAGatewaysNode(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	w := prepareFor(t, lab.Options{}, families)
	w.must(w.Manifests.WriteRoute("payments", routeToEverything(theVIP, theVIP6)))
	floating := func(j int) netip.Addr { return families[0].node(100 + j) }
	endpoint := w.addrOf(unselected(2))
	w.accepts(unselected(2))
	for _, j := range []int{1, 2} {
		w.sh(lab.NodeName(j), "%s preferred_lft 0", addTwins("eth0", netip.PrefixFrom(floating(j), 32)))
		w.nft(lab.NodeName(j), fmt.Sprintf(`table inet published {
			chain in { type nat hook prerouting priority -100; ip daddr %s tcp dport %d dnat ip to %s; ip6 daddr %s tcp dport %[2]d dnat ip6 to %[5]s; }
			chain out { type nat hook postrouting priority 100; oifname eth0 ct status dnat masquerade; }
		}`, floating(j), bystanderPort, endpoint, lab.Twin(floating(j)), lab.Twin(endpoint)))
	}
	w.begin()
	(&networksWorld{world: w, vips: w.Options.VIPs}).moveTo(1)
	var except []any
	for _, f := range families {
		w.seenEventually(selected(3), f.partner, f.vip)
		for _, j := range []int{1, 2} {
			to := f.inFamily(floating(j))
			_, _ = w.Dial(selected(3), netip.AddrPortFrom(to, bystanderPort), 1500*time.Millisecond)
			except = append(except, netip.PrefixFrom(to, to.BitLen()))
		}
	}
	for _, p := range except {
		w.awaitNote(lab.Gateway, 1, fmt.Sprintf("add %s to the destination's except", p), true)
	}
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`{vips: [%q, %q], namespaceSelector: {}, destinations: [%s]}`, theVIP, theVIP6,
		fmt.Sprintf(`{cidr: 0.0.0.0/0, except: [%q, %q]}, {cidr: "::/0", except: [%q, %q]}`, except...))))
	w.connectsInBothFamilies(selected(3), floating(1))
	w.connectsInBothFamilies(selected(3), floating(2))
}
