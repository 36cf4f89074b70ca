package segment

import (
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// The segment is a VXLAN network that joins the gateways, and for cloud VIPs also the nodes. This file manages the static
// forwarding database (FDB) entries of its device. They tell the kernel to which hosts it sends a frame for a MAC, and to which
// it replicates broadcasts.

// MACOf returns the segment MAC of the host whose VXLAN endpoint is addr. Every host can thus address every other without ARP.
func MACOf(addr netip.Addr) net.HardwareAddr {
	if addr.Is4() {
		return append(net.HardwareAddr{0x02, 0x53}, addr.AsSlice()...)
	}
	sum := fnv.New64a()
	sum.Write(addr.AsSlice())
	return append(net.HardwareAddr{0x02}, sum.Sum(nil)[3:]...)
}

// AllGateways is the multicast MAC of the gateways. They use it for their greetings (Hello), and for the holder's copies of a
// cloud VIP's outgoing packets (package relay). Only gateways may send to it (guard.go).
var AllGateways = net.HardwareAddr{0x03, 0x53, 0, 0, 0, 1}

// floodMAC is the all-zero MAC of the FDB entries to which the VXLAN device floods broadcasts.
var floodMAC = make(net.HardwareAddr, 6)

// fdbEntry sends the frames for a MAC to a host's VXLAN endpoint.
type fdbEntry struct {
	mac string
	to  netip.Addr
}

// wantedEntries returns the FDB entries that this process needs. An agent's broadcasts only look for a VIP's holder, so they go
// to the gateways. A gateway's broadcasts go to all hosts.
func (s *Segment) wantedEntries(m Members) map[fdbEntry]bool {
	wanted := map[fdbEntry]bool{}
	for _, g := range m.Gateways {
		wanted[fdbEntry{string(floodMAC), g}] = true
		if s.cfg.Program == Gateway {
			wanted[fdbEntry{string(AllGateways), g}] = true
		}
	}
	if s.cfg.Program == Gateway {
		for _, host := range m.all() {
			wanted[fdbEntry{string(floodMAC), host}], wanted[fdbEntry{string(MACOf(host)), host}] = true, true
		}
	}
	return wanted
}

// syncEntries adds the missing FDB entries, and removes those of hosts that have left. It keeps those that the other Sallyport
// process on this host may have added: an agent and a gateway share the device.
func (s *Segment) syncEntries(index int, m Members) error {
	have, err := s.entries(index)
	if err != nil {
		return err
	}
	wanted, members := s.wantedEntries(m), map[netip.Addr]bool{}
	for _, host := range m.all() {
		members[host] = true
	}
	var errs []error
	for _, e := range have {
		formerGateway := s.cfg.Program == Gateway && e.mac == string(AllGateways) && !wanted[e]
		if !members[e.to] || formerGateway {
			if err := s.links.NeighDel(e.on(index)); err != nil && !errors.Is(err, unix.ENOENT) {
				errs = append(errs, fmt.Errorf("remove %s from the hosts of %s: %w", e.to, s.name(), err))
			}
		}
		delete(wanted, e)
	}
	for e := range wanted {
		add := s.links.NeighAppend
		if e.mac == string(MACOf(e.to)) {
			add = s.links.NeighSet // replaces a learnt entry
		}
		if err := add(e.on(index)); err != nil {
			errs = append(errs, fmt.Errorf("add %s to the hosts of %s: %w", e.to, s.name(), err))
		}
	}
	return errors.Join(errs...)
}

// on returns the entry in netlink's form, for the device with the index.
func (e fdbEntry) on(index int) *netlink.Neigh {
	return &netlink.Neigh{
		LinkIndex: index, Family: unix.AF_BRIDGE, State: netlink.NUD_PERMANENT,
		Flags: netlink.NTF_SELF, IP: e.to.AsSlice(), HardwareAddr: net.HardwareAddr(e.mac),
	}
}

// entries returns the device's static FDB entries.
func (s *Segment) entries(index int) (static []fdbEntry, err error) {
	all, err := listwatch.RetryDump(func() ([]netlink.Neigh, error) { return s.links.NeighList(index, unix.AF_BRIDGE) })
	if err != nil {
		return nil, fmt.Errorf("list the hosts of %s: %w", s.name(), err)
	}
	for _, n := range all {
		if n.State&netlink.NUD_PERMANENT != 0 && n.IP != nil {
			static = append(static, fdbEntry{string(n.HardwareAddr), addrOf(n.IP)})
		}
	}
	return static, nil
}

// PreviousMembers returns the members that an earlier gateway process left in the kernel. Those hosts may still be sending
// packets over the segment. Nodes includes the gateways, because a gateway floods its broadcasts to all hosts.
func (s *Segment) PreviousMembers() (m Members) {
	link, err := s.links.LinkByName(s.name())
	if err != nil {
		return m
	}
	entries, _ := s.entries(link.Attrs().Index)
	for _, e := range entries {
		switch {
		case e.to.Is4() != s.cfg.Local.Is4(): // left from an endpoint of the other address family
		case e.mac == string(AllGateways):
			m.Gateways = append(m.Gateways, e.to)
		case e.mac == string(floodMAC):
			m.Nodes = append(m.Nodes, e.to)
		}
	}
	return m
}

// Resolve makes a standby's kernel resolve the VIP addr by ARP or NDP (NTF_USE) before a packet needs the holder's MAC. Otherwise
// the kernel would queue packets until the answer came. If this gateway became the holder meanwhile, the queued packets would be
// lost, because a host does not answer its own ARP or NDP requests.
func (s *Segment) Resolve(d Device, addr netip.Addr) error {
	if err := s.links.NeighSet(&netlink.Neigh{LinkIndex: d.Index, IP: addr.AsSlice(), Flags: netlink.NTF_USE}); err != nil {
		return fmt.Errorf("look for the holder of %s on %s: %w", addr, s.name(), err)
	}
	return nil
}
