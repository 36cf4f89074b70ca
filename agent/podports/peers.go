package podports

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	socket "github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// peer is the other end of a bridge port, with its addresses of one family.
type peer struct {
	port  int
	up    bool
	addrs []netip.Addr
}

// portsByAddress returns the newest bridge port whose peer has an address as its only one of that family.
func portsByAddress() (map[netip.Addr]int, error) {
	peers, err := listPeers()
	ports := map[netip.Addr]int{}
	for _, p := range peers {
		if len(p.addrs) == 1 {
			ports[p.addrs[0]] = max(ports[p.addrs[0]], p.port)
		}
	}
	return ports, err
}

func listPeers() (peers []peer, _ error) {
	links, err := listwatch.RetryDump(netlink.LinkList)
	if err != nil {
		return nil, fmt.Errorf("list interfaces: %w", err)
	}
	s, err := socket.Open(socket.Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	// Without strict checks, the kernel ignores the attributes of a dump, and lists this namespace.
	if err := unix.SetsockoptInt(s.FD(), unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1); err != nil {
		return nil, fmt.Errorf("ask for strict netlink checks: %w", err)
	}
	var errs []error
	for _, l := range links {
		port := l.Attrs()
		if l.Type() != "veth" || port.MasterIndex == 0 || port.NetNsID < 0 {
			continue
		}
		for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
			addrs, err := listwatch.RetryDump(func() ([]netip.Addr, error) { return peerAddrs(s, port, family) })
			switch {
			case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENODEV): // the pod has just gone
			case err != nil:
				errs = append(errs, fmt.Errorf("list the addresses behind %s: %w", port.Name, err))
			default:
				peers = append(peers, peer{port.Index, port.RawFlags&unix.IFF_LOWER_UP != 0, addrs})
			}
		}
	}
	return peers, errors.Join(errs...)
}

// peerAddrs returns the configured addresses of a veth's other end. It leaves out link-local ones, and those from router
// advertisements, which a neighbour can send. It needs only CAP_NET_ADMIN, because it does not enter the peer's namespace.
func peerAddrs(s *socket.Socket, veth *netlink.LinkAttrs, family uint8) (addrs []netip.Addr, err error) {
	var r socket.Request
	r.Begin(unix.RTM_GETADDR, unix.NLM_F_DUMP, 0)
	r.Append((&nl.IfAddrmsg{IfAddrmsg: unix.IfAddrmsg{Family: family, Index: uint32(veth.ParentIndex)}}).Serialize()...)
	r.Put(unix.IFA_TARGET_NETNSID, binary.NativeEndian.AppendUint32(nil, uint32(veth.NetNsID))...)
	r.End()
	err = s.Ask(&r, func(body []byte) error {
		header := nl.DeserializeIfAddrmsg(body)
		// A kernel without IPv6 answers for that family with the addresses of all others.
		if header.Family != family || (family == unix.AF_INET6 && header.Flags&unix.IFA_F_PERMANENT == 0) {
			return nil
		}
		return socket.Attributes(body[header.Len():], func(kind uint16, value []byte) error {
			if a, _ := netip.AddrFromSlice(value); kind == unix.IFA_ADDRESS && a.IsGlobalUnicast() {
				addrs = append(addrs, a)
			}
			return nil
		})
	})
	return addrs, err
}
