package holders

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/host/holderapi"
)

func TestOnlyConnectionsThatTheNodeLacksAreLost(t *testing.T) {
	netns.Test(t)
	const halfClosed, timeWait, reset = 5, 7, 8
	for _, prefix := range []string{"192.0.2.", "2001:db8::"} {
		addr := func(last string) netip.Addr { return netip.MustParseAddr(prefix + last) }
		var theirs []holderapi.Connection
		for _, change := range []func(*conntrack.Entry){
			func(e *conntrack.Entry) { e.Zone, e.Reply.Dst = 51, addr("10") }, // only a gateway on this node has it
			func(e *conntrack.Entry) { e.TCPState = timeWait },
			func(e *conntrack.Entry) { e.TCPState = reset },
			func(e *conntrack.Entry) { e.TCPState = halfClosed },
			func(e *conntrack.Entry) { e.Original.Dst = addr("96") }, // through a Service
			func(*conntrack.Entry) {},
		} {
			o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: addr("1"), SrcPort: uint16(40000 + len(theirs)), Dst: addr("2"), DstPort: 443}
			e := conntrack.Entry{Original: o, Reply: o.Inverse(), Timeout: time.Hour, TCPState: conntrack.TCPEstablished}
			change(&e)
			if err := conntrack.Insert(e); err != nil {
				t.Fatal(err)
			}
			theirs = append(theirs, holderapi.Connection{Pod: netip.AddrPortFrom(o.Src, o.SrcPort), Partner: netip.AddrPortFrom(o.Dst, o.DstPort)})
		}
		if lost, _, err := lookUpLocally(theirs, (*conntrack.Entry).Promptable); err != nil || !maps.Equal(setOf(lost), setOf(theirs[:3])) {
			t.Errorf("the lost connections are %v, want %v: %v", lost, theirs[:3], err)
		}
	}
}

func TestOnlyAConnectionThatTwoRoundsFindIsForgotten(t *testing.T) {
	netns.Test(t)
	pod, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddrPort("203.0.113.5:443")
	from := func(port uint16) holderapi.Connection {
		return holderapi.Connection{Pod: netip.AddrPortFrom(pod, port), Partner: partner}
	}
	lost, closing, reopened, closingLater := from(1), from(2), from(3), from(4)
	var c comparison
	var forgotten []holderapi.Connection
	forget := func(all []holderapi.Connection) error {
		forgotten = append(forgotten, all...)
		return nil
	}
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, SrcPort: reopened.Pod.Port(), Dst: partner.Addr(), DstPort: partner.Port()}
	err := errors.Join(
		c.round([]holderapi.Connection{lost, closing, reopened}, forget),
		conntrack.Insert(conntrack.Entry{Original: o, Reply: o.Inverse(), Timeout: time.Hour, TCPState: conntrack.TCPEstablished}),
		c.round([]holderapi.Connection{lost, reopened, closingLater}, forget),
	)
	if err != nil || !slices.Equal(forgotten, []holderapi.Connection{lost}) || c.suspects != nil {
		t.Errorf("the holder forgets %v, want %v, and %v are left: %v", forgotten, lost, c.suspects, err)
	}
}
