package gossip

import (
	"net/netip"
	"testing"
)

func TestHeartbeatsHavePriorityButNoDSCP(t *testing.T) {
	l := newLAN(t, 1)
	host := l.hosts[0]
	l.run(host, "ip", "address", "add", "2001:db8::1/64", "dev", "eth0", "nodad")
	// A datagram that the output hook drops fails its send.
	l.run(host, "nft", `table inet marked { chain output { type filter hook output priority 0; policy drop;
		meta priority 0:6 ip dscp cs0 accept; meta priority 0:6 ip6 dscp cs0 accept; }; }`)
	for bind, peer := range map[string]string{"10.55.0.1:7946": "10.55.0.2:7946", "[2001:db8::1]:7946": "[2001:db8::2]:7946"} {
		tr, err := listen(nsNetwork{host}, netip.MustParseAddrPort(bind), &counters{}, &frameDecrypter{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := tr.WriteTo([]byte("heartbeat"), peer); err != nil {
			t.Errorf("a datagram from %s lacks the priority or has a DSCP: %v", bind, err)
		}
		if err := tr.Shutdown(); err != nil {
			t.Error(err)
		}
	}
}

func TestGossipCrossesASwitchThatDropsCS6(t *testing.T) {
	l := newLAN(t, 2)
	l.run(l.wire, "nft", `table bridge edge { chain forward { type filter hook forward priority 0; ip dscp cs6 drop; }; }`)
	a, b := l.start(0), l.start(1)
	hears(t, a, b, "heartbeat")
	hears(t, b, a, "answer")
}
