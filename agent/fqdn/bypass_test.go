package fqdn

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
)

func TestOnlyAnUnsteeredConnectionHintsAtADNSBypass(t *testing.T) {
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: netip.MustParseAddr("10.244.1.10"), Dst: netip.MustParseAddr("198.51.100.1"), DstPort: 443}
	b := &dnsBypass{markOf: func(e *conntrack.Entry) uint32 { return e.Mark }}
	b.learn(cluster.Snapshot{}, []netip.Addr{o.Src})
	for _, mark := range []uint32{1, 0} {
		if b.observe(&conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: mark}); b.hinted != (mark == 0) {
			t.Errorf("after a connection with the mark %#x, a scan is due: %t", mark, b.hinted)
		}
	}
}
