package layer2

import (
	"bytes"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Learn corrects this host's neighbour entry for the sender of q, an ARP request or a neighbour solicitation. The kernel does
// that only for a request that the kernel answers (RFC 826, and RFC 4861, section 7.2.3), and here the gateway process answers.
// Otherwise the packets to a replaced node or router would go to the old MAC until the entry fails. Learn creates no entry, and
// leaves static entries and those of a control plane alone.
func (h *Host) Learn(e InterfaceAddr, q Query) error {
	if q.impliedMAC { // the solicitation has no link-layer address option to learn from
		return nil
	}
	// The requests use sockets of their own. On the Host's shared socket, a flood of queries could delay adding a VIP.
	return h.InNamespace(func() error {
		req := nl.NewNetlinkRequest(unix.RTM_GETNEIGH, 0)
		req.AddData(&netlink.Ndmsg{Family: uint8(nl.GetIPFamily(q.From.AsSlice())), Index: uint32(e.Index)})
		req.AddData(nl.NewRtAttr(unix.NDA_DST, q.From.AsSlice()))
		found, err := req.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWNEIGH)
		if err != nil || len(found) == 0 {
			return err
		}
		entry, err := netlink.NeighDeserialize(found[0])
		if err != nil {
			return err
		}
		static := entry.State&(unix.NUD_PERMANENT|unix.NUD_NOARP) != 0 || entry.Flags&unix.NTF_EXT_LEARNED != 0 || entry.FlagsExt != 0
		if static || bytes.Equal(entry.HardwareAddr, q.MAC) {
			return nil
		}
		entry.HardwareAddr, entry.State = q.MAC, unix.NUD_STALE
		return netlink.NeighSet(entry)
	})
}
