package sweep

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

// In a rolling update, a new pod sends from a fixed UDP port while the old pod still has that port of the VIP. It gets another
// port, and would keep it, although its peer answers only to the fixed one.

// freedPorts has the reply tuples of the ended UDP streams that had kept their pod's port.
type freedPorts map[conntrack.Tuple]bool

func (f freedPorts) add(e *conntrack.Entry) {
	if e.Original.Protocol == unix.IPPROTO_UDP && e.Status&conntrack.Assured != 0 && e.Reply.DstPort == e.Original.SrcPort && !e.Callback() {
		f[e.Reply] = true
	}
}

// offer ends the unanswered flows that had wanted one of the ports, and adds their pods to moved. Their next datagram gets it.
func (f freedPorts) offer(zone uint16, moved map[netip.Addr]bool) error {
	if len(f) == 0 {
		return nil
	}
	_, err := conntrack.Filter{Zone: zone}.Forget(func(e *conntrack.Entry) bool {
		wanted := e.Reply
		wanted.DstPort = e.Original.SrcPort
		waits := e.Zone == zone && e.Status&conntrack.SeenReply == 0 && wanted != e.Reply && f[wanted]
		if waits {
			moved[e.Pod()] = true
		}
		return waits
	})
	return err
}
