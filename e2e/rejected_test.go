package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// A client that has to repeat its SYN waits for a second. The pod gets no ICMP errors here, so only a reset can refuse it.
func TestARejectedConnectGetsAReset(t *testing.T) {
	t.Parallel()
	w := newLeakWorld(t)
	w.nft(selected(2), "table inet deaf { chain in { type filter hook input priority 0; "+
		"icmp type destination-unreachable drop; icmpv6 type destination-unreachable drop; }; }")
	w.shell("n2", "sysctl -w net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1") // as Kubernetes sets them
	areRefused := func(to netip.Addr, counter string) {
		t.Helper()
		const connects = 20 // more than the burst of the kernel's limit on ICMP errors
		before := w.dropped(lab.Agent, 2)[counter].Packets
		for range connects {
			if _, err := w.Dial(selected(2), tcpTo(to), await.Limit); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Fatalf("a connect to %s: %v", to, err)
			}
		}
		if syns := w.dropped(lab.Agent, 2)[counter].Packets - before; syns != connects {
			t.Errorf("%d connects to %s have sent %d SYNs", connects, to, syns)
		}
	}
	for i, f := range families {
		service := []netip.Addr{netip.MustParseAddr("10.96.7.1"), netip.MustParseAddr("fd00:96::701")}[i]
		otherVIP := families[1-i].vip
		w.must(w.Manifests.WriteRoute("public", fmt.Sprintf(`{vip: %q, namespaceSelector: {}, destinations: [{cidr: %q}, {cidr: %q}]}`,
			otherVIP, netip.PrefixFrom(f.public, f.public.BitLen()), netip.PrefixFrom(families[1-i].public, families[1-i].public.BitLen()))))
		w.runAgent()
		w.seenEventually(selected(2), families[1-i].public, otherVIP)
		areRefused(f.public, steer.NoVIPInFamily)
		w.must(w.agent(2).Stop())
		if w.Options.Cilium != "" { // Cilium translates Services before netfilter
			continue
		}

		w.nft("n2", fmt.Sprintf("table %[1]s proxy { chain services { type nat hook prerouting priority -100; %[1]s daddr %[2]s meta l4proto tcp dnat to %[3]s; }; }",
			strings.TrimSuffix(strings.Replace(f.name, "IPv", "ip", 1), "4"), service, netip.AddrPortFrom(f.public, lab.DiscardPort)))
		w.must(w.Manifests.WriteRoute("public", fmt.Sprintf(`{vip: %q, namespaceSelector: {}, destinations: [{cidr: %q}]}`, f.vip, netip.PrefixFrom(service, service.BitLen()))))
		w.runAgent()
		areRefused(service, steer.ByClusterIP)
		w.must(w.agent(2).Stop())
	}
}
