package holders

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/internal/netns"
	"github.com/sallyport/sallyport/names/endpoint"
)

func TestOnlyConnectionsThatTheNodeLacksAreLost(t *testing.T) {
	netns.Test(t)
	for _, prefix := range []string{"192.0.2.", "2001:db8::"} {
		addr := func(last string) netip.Addr { return netip.MustParseAddr(prefix + last) }
		var theirs []endpoint.Connection
		for _, change := range []func(*conntrack.Entry){
			func(e *conntrack.Entry) { e.Zone, e.Reply.Dst = 51, addr("10") }, // only a gateway on this node has it
			func(e *conntrack.Entry) { e.Original.Dst = addr("96") },          // through a Service
			func(*conntrack.Entry) {},
		} {
			o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: addr("1"), SrcPort: uint16(40000 + len(theirs)), Dst: addr("2"), DstPort: 443}
			e := conntrack.Entry{Original: o, Reply: o.Inverse(), Timeout: time.Hour, TCPState: conntrack.TCPEstablished}
			change(&e)
			if err := conntrack.Insert(e); err != nil {
				t.Fatal(err)
			}
			theirs = append(theirs, endpoint.Connection{Pod: netip.AddrPortFrom(o.Src, o.SrcPort), Partner: netip.AddrPortFrom(o.Dst, o.DstPort)})
		}
		if lost, err := untracked(theirs); err != nil || !slices.Equal(lost, theirs[:1]) {
			t.Errorf("the lost connections are %v, want %v: %v", lost, theirs[:1], err)
		}
	}
}
