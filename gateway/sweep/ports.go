package sweep

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

// In a rolling update, a new pod may send from a fixed UDP source port while the old pod's flow still has that port of the VIP.
// SNAT then gives the new flow another port. The flow would keep that port, although the partner replies only to the fixed one.

// freedPorts has the reply tuples of the deleted UDP flows whose source port SNAT had left unchanged.
type freedPorts map[conntrack.Tuple]bool

// add records an entry that is being deleted, if it is an established outbound UDP flow that had kept its source port.
func (f freedPorts) add(e *conntrack.Entry) {
	isEstablishedUDP := e.Original.Protocol == unix.IPPROTO_UDP && e.Status&conntrack.Assured != 0
	if isEstablishedUDP && e.Reply.DstPort == e.Original.SrcPort && !e.Callback() {
		f[e.Reply] = true
	}
}

// reassign deletes the unreplied flows that SNAT had to move away from one of the freed ports, and adds their pods to
// affectedPods. The next datagram of such a flow then gets the port.
func (f freedPorts) reassign(zone uint16, affectedPods map[netip.Addr]bool) error {
	if len(f) == 0 {
		return nil
	}
	_, err := conntrack.Filter{Zone: zone}.Forget(func(e *conntrack.Entry) bool {
		wanted := e.Reply
		wanted.DstPort = e.Original.SrcPort
		isUnanswered := e.Zone == zone && e.Status&conntrack.SeenReply == 0
		wantsFreedPort := isUnanswered && wanted != e.Reply && f[wanted]
		if wantsFreedPort {
			affectedPods[e.Pod()] = true
		}
		return wantsFreedPort
	})
	return err
}
