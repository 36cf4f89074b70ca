package fastpath

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/fastpath/tcx"
	"github.com/sallyport/sallyport/flows/conntrack"
)

// Correct applies a report of the BPF programs to the connection's conntrack entry.
func Correct(s tcx.Stale, zone uint16) error {
	tuple := conntrack.Tuple{Src: s.Src.Addr(), SrcPort: s.Src.Port(), Dst: s.Dst.Addr(), DstPort: s.Dst.Port(), Protocol: unix.IPPROTO_TCP}
	if s.Reset {
		return conntrack.LetExpire(tuple, zone)
	}
	return conntrack.Unpin(tuple, zone)
}
