package replication

import (
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAHolderConfirmsNoPickupThatItHasEnded(t *testing.T) {
	netns.Test(t)
	const zone, lostPort, endedPort = 51, 40001, 40002
	vip, pod, partner := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.5")
	for _, port := range []uint16{lostPort, endedPort} {
		if err := conntrack.Insert(conntrack.Entry{
			Original: conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, Dst: partner}.WithPorts(port, 443),
			Reply:    conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: partner, Dst: vip}.WithPorts(443, port),
			Zone:     zone, TCPState: conntrack.TCPEstablished, Timeout: time.Minute,
		}); err != nil {
			t.Fatal(err)
		}
	}
	m, err := New(Config{
		Keys: [][]byte{[]byte("key")}, Zone: zone, PolicyRoutes: []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: vip}}},
		WithoutEnded: func(_ netip.Addr, entries []conntrack.Entry) []conntrack.Entry {
			return slices.DeleteFunc(entries, func(e conntrack.Entry) bool { return e.Original.SrcPort == endedPort })
		},
	}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	m.byVIP[vip].publisher.feed.Store(m.server.Lead(vip.String(), 1, flows.Position{}, true, noKernel{}))
	if err := m.confirm(); err != nil {
		t.Fatal(err)
	}
	unconfirmed, err := conntrack.Filter{Zone: zone}.Dump((*conntrack.Entry).PickedUp)
	if err != nil || len(unconfirmed) != 1 || unconfirmed[0].Original.SrcPort != endedPort {
		t.Errorf("unconfirmed are %v, want only the port %d: %v", unconfirmed, endedPort, err)
	}
}
