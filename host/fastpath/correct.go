package fastpath

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/fastpath/tcx"
)

// Conntrack misses the packets that the fast path's BPF programs forward, so its view of a TCP connection's window gets out
// of date. These functions keep it from dropping valid packets for that reason.

// Admit turns off the window checks of a TCP connection's conntrack entry, and then calls offload, which moves the connection to
// the fast path. If the pod reconnects from the same port in between, offload moves the new connection, whose entry still has
// the checks on, and conntrack would drop its FIN. So Admit turns the checks off once more afterwards.
func Admit(table *conntrack.Writer, original conntrack.Tuple, zone uint16, offload func() error) error {
	if err := table.MakeLiberal(original, zone); err != nil {
		return err
	}
	if err := offload(); err != nil {
		return err
	}
	return table.MakeLiberal(original, zone)
}

// Correct updates a conntrack entry that the BPF programs report as out of date. Even without window checks, conntrack compares
// an RST with the sequence numbers that it last saw (datapath/conntrack/liberal.go). So there are two cases:
//   - The connection is open, and its sequence numbers have moved on. Conntrack would take a later RST for invalid.
//   - An RST has passed (s.Reset). Conntrack may leave the entry established, and conntrack.Refresh must not prolong it.
func Correct(s tcx.Stale, zone uint16) error {
	tuple := conntrack.Tuple{
		Src: s.Src.Addr(), SrcPort: s.Src.Port(), Dst: s.Dst.Addr(), DstPort: s.Dst.Port(), Protocol: unix.IPPROTO_TCP,
	}
	if s.Reset {
		return conntrack.LetExpire(tuple, zone)
	}
	return conntrack.AcceptAnyRST(tuple, zone)
}
