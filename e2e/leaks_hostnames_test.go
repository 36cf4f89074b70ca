package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/dnscache"
)

// hostWorld gives a leakWorld's route the hostname theHost, and starts the agent. The partner has all of 198.18.0.0/16.
func hostWorld(t *testing.T) (leakWorld, *lab.Zone, *resolver) {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	at := netip.AddrPortFrom(lab.OutsideAddr(1), 53)
	w := newLeakWorld(t, "SALLYPORT_NAMES_SERVER="+at.String())
	zone := lab.NewZone()
	t.Cleanup(zone.Close)
	w.must(zone.Serve(w.Lab, "n1", at))
	w.shell(lab.Router, "ip route add 198.18.0.0/16 via "+lab.PublicAddr.String())
	w.shell(lab.PartnerHost, "ip route add local 198.18.0.0/16 dev lo")
	w.moving()
	zone.Set(theHost, lab.PublicAddr.String(), lab.Twin(lab.PublicAddr).String())
	w.must(w.Manifests.WriteRoute("public", fmt.Sprintf("{vips: [%s, %q], namespaceSelector: {}, destinations: [{host: %s}]}", theVIP, theVIP6, theHost)))
	w.runAgent()
	w.isSteered(selected(2))
	return w, zone, w.resolverTo(selected(2), "tcp", at)
}

func (w leakWorld) connectsAs(pod string, to, want netip.Addr) {
	w.t.Helper()
	if as, err := w.connect(pod, to, await.Limit); err != nil || as != want.String() {
		w.t.Fatalf("%s sees %s as %s, want %s: %v", to, pod, as, want, err)
	}
}

func TestLeaksToAHostnameAreHeldUntilANewNodeHasItsAddresses(t *testing.T) {
	w, _, _ := hostWorld(t)
	elsewhere := netip.MustParseAddr("198.18.99.1")
	restart := func() {
		w.must(w.agent(2).Stop())
		w.runAgent()
	}
	w.shell("n2", "nft 'table inet late { chain out { type filter hook output priority 0; tcp dport 7966 drop; udp dport 53 drop; }; }'")
	restart()
	w.connectsAs(selected(2), elsewhere, w.NodeIP(2)) // the saved addresses are enough

	w.must(w.agent(2).Stop())
	w.must(os.RemoveAll(w.StateDir(lab.Agent, 2)))
	w.runAgent()
	w.isHeld(selected(2))
	w.connectsAs(unselected(2), lab.PublicAddr, w.NodeIP(2))
	w.must(w.toolsSay("EgressRoute public", "has no addresses for "+theHost))
	restart()
	w.isHeld(selected(2))

	w.shell("n2", "nft delete table inet late")
	w.isSteered(selected(2))
	w.connectsAs(selected(2), elsewhere, w.NodeIP(2))
}

func TestLeaksToAHostnamesOldestAddressAreRejected(t *testing.T) {
	w, zone, pod := hostWorld(t)
	const batch = 30 // fits one request to the holder
	answers := func(addrs ...string) {
		zone.Set(theHost, addrs...)
		w.await(func() error {
			_ = pod.addresses(theHost) // makes the holder look the name up
			if as, err := w.connect(selected(2), netip.MustParseAddr(addrs[0]), lostAfter); as != theVIP.String() {
				return fmt.Errorf("%s sees %q: %w", addrs[0], as, cmp.Or(err, errors.New("not the VIP")))
			}
			return nil
		})
	}
	oldest := netip.MustParseAddr("198.18.0.1")
	answers(oldest.String())
	next := oldest
	for range dnscache.MostAddresses/batch + 2 {
		var addrs []string
		for range batch {
			next = next.Next()
			addrs = append(addrs, next.String())
		}
		answers(addrs...)
	}
	for range 2 {
		if as, err := w.connect(selected(2), oldest, await.Limit); !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, syscall.EHOSTUNREACH) {
			t.Fatalf("the oldest address sees %q: %v", as, err)
		}
		w.connectsAs(unselected(2), oldest, w.NodeIP(2))
		w.connectsAs(selected(2), next.Next(), w.NodeIP(2))
		w.must(w.agent(2).Stop())
		w.runAgent()
	}
	answers(oldest.String())
}

func TestLeaksThroughAListedClusterIPAreRejected(t *testing.T) {
	w := longLeakTest(t)
	if w.Options.Cilium != "" {
		t.Skip("Cilium translates Services before netfilter")
	}
	w.moving()
	listed, unlisted, inCluster := netip.MustParseAddr("10.96.7.1"), netip.MustParseAddr("10.96.7.2"), netip.MustParseAddr("10.96.7.3")
	outside := netip.AddrPortFrom(lab.PublicAddr, movingPort).String()
	w.serve(1, movingPort)
	w.proxy(2, "nftables", service{"tcp", listed, movingPort, outside}, service{"tcp", unlisted, movingPort, outside},
		service{"tcp", inCluster, movingPort, netip.AddrPortFrom(w.NodeIP(1), movingPort).String()})
	route := func(more string) {
		w.must(w.Manifests.WriteRoute("public", fmt.Sprintf("{vip: %s, namespaceSelector: {}, destinations: [{cidr: %s/32}, {cidr: %s/32}, %s]}", theVIP, listed, inCluster, more)))
	}
	route("")
	w.runAgent()
	if as, err := w.connect(selected(2), listed, await.Limit); !errors.Is(err, syscall.ECONNREFUSED) && !errors.Is(err, syscall.EHOSTUNREACH) {
		t.Fatalf("the Service's endpoint sees %q: %v", as, err)
	}
	said, _ := w.Exec("n2", w.Options.Binary, "status", "--http", "127.0.0.1:9872") // doctor has no notes
	if advice := "list the addresses of the Service's endpoints"; !strings.Contains(strings.Join(strings.Fields(said), " "), advice) {
		t.Errorf("status does not say %q: %s", advice, said)
	}
	w.connectsAs(unselected(2), listed, w.NodeIP(2))
	w.connectsAs(selected(2), unlisted, w.NodeIP(2))
	w.answers(selected(2), "http://"+netip.AddrPortFrom(inCluster, movingPort).String(), w.NodeIP(2))

	route(fmt.Sprintf("{cidr: %s/32}", lab.PublicAddr))
	w.seenEventually(selected(2), lab.PublicAddr, theVIP, w.NodeIP(2))
	w.connectsAs(selected(2), listed, theVIP)
}

// The pod's own DNS server has an address for the CNAME target, and the gateways' server has none.
func TestLeaksToTheTargetOfAnUnresolvedHostnameAreWithheld(t *testing.T) {
	w, zone, _ := hostWorld(t)
	const host, target = "split.partner.example", "inner.cdn.example"
	zone.Alias(host, target)
	own, at := lab.NewZone(), netip.AddrPortFrom(lab.OutsideAddr(2), 53)
	t.Cleanup(own.Close)
	w.must(own.Serve(w.Lab, "n2", at))
	own.Set(target, "198.18.0.1")
	own.Set("www.other.example", "198.18.0.2")
	w.must(w.Manifests.WriteRoute("public", fmt.Sprintf("{vip: %s, namespaceSelector: {}, destinations: [{host: %s}]}", theVIP, host)))
	pod := w.resolverTo(selected(2), "udp", at)
	w.await(func() error {
		if got := pod.lossy().addresses(target); got != "SERVFAIL" {
			return errors.New("the pod gets " + got + " for the target")
		}
		return nil
	})
	if got := pod.addresses("www.other.example"); got != "198.18.0.2" {
		t.Errorf("another name is %s", got)
	}
}
