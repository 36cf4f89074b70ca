package segment

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
)

// This file creates and repairs the VXLAN device of the segment, the network on which routed and cloud VIPs live, with its
// addresses and routes. The gateway and the agent of a host share the device. "The other program" is whichever of the two this
// process is not.

const netlinkRoute = unix.NETLINK_ROUTE

// ensureDevice returns the device, which it creates or corrects if necessary.
func (s *Segment) ensureDevice(mtu int) (netlink.Link, error) {
	want := &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{Name: s.name(), MTU: mtu, HardwareAddr: MACOf(s.cfg.Local), TxQLen: -1},
		VxlanId:   int(s.cfg.VNI), Port: int(s.cfg.Port), SrcAddr: s.cfg.Local.AsSlice(), Learning: true, UDPCSum: true,
	}
	link, err := s.links.LinkByName(s.name())
	if err == nil {
		have, is := link.(*netlink.Vxlan)
		if !is {
			return nil, fmt.Errorf("device %s exists and is not Sallyport's (kind %s): rename it", s.name(), link.Type())
		}
		if have.VxlanId != want.VxlanId || have.Port != want.Port || !have.SrcAddr.Equal(want.SrcAddr) {
			if err := s.links.LinkDel(link); err != nil {
				return nil, fmt.Errorf("remove %s, which has other parameters: %w", s.name(), err)
			}
			err = netlink.LinkNotFoundError{}
		}
	}
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		// The device is named vip.SegmentDevice or, to hide it from Cilium, vip.HiddenSegmentDevice. If the other program has
		// recreated it under the name that this process does not use, do not create a second device.
		if Replaced(s.cfg.VIPs) {
			return nil, fmt.Errorf("the host's other Sallyport program has replaced %s: restart this one", s.name())
		}
		s.removeRenamed(want)
		if err := s.links.LinkAdd(want); err != nil && !errors.Is(err, unix.EEXIST) { // the host's other program may be faster
			return nil, fmt.Errorf("create %s: %w", s.name(), err)
		}
		if link, err = s.links.LinkByName(s.name()); errors.As(err, &netlink.LinkNotFoundError{}) {
			return nil, s.errPortInUse()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read device %s: %w", s.name(), err)
	}
	// If this process wants another MTU than last time, set it, even over a smaller one. faults would tolerate a smaller MTU as
	// the other program's choice, but it may be this process's own former one.
	if mtu != s.mtu {
		s.mtu = mtu
		s.toleratedMTU = 0
		if err := s.links.LinkSetMTU(link, mtu); err != nil {
			s.mtu = 0
			return nil, fmt.Errorf("set MTU %d on %s: %w", mtu, s.name(), err)
		}
		link.Attrs().MTU = mtu
	}
	return link, s.configure(link)
}

func (s *Segment) errPortInUse() error {
	return fmt.Errorf("UDP port %d is in use on this host: choose another with --segment-port, the same on all nodes", s.cfg.Port)
}

// A fault is something wrong with the device, and its correction.
type fault struct {
	text    string
	correct func() error
}

// configure gives the device its settings, and brings it up.
func (s *Segment) configure(link netlink.Link) error {
	var errs []error
	for _, f := range s.faults(link) {
		if err := f.correct(); errors.Is(err, unix.EADDRINUSE) {
			return s.errPortInUse()
		} else if err != nil {
			errs = append(errs, fmt.Errorf("device %s %s, which cannot be corrected: %w", s.name(), f.text, err))
		}
	}
	return errors.Join(errs...)
}

// faults compares the device's settings with the wanted ones.
func (s *Segment) faults(link netlink.Link) (found []fault) {
	at := link.Attrs()
	wrong := func(text string, correct func() error) { found = append(found, fault{text, correct}) }
	if at.MasterIndex != 0 {
		wrong("is in a bridge or a VRF", func() error { return s.links.LinkSetNoMaster(link) })
	}
	if at.RawFlags&unix.IFF_NOARP != 0 {
		wrong("has ARP turned off", func() error { return s.links.LinkSetARPOn(link) })
	}
	// A larger MTU is wrong, once the wanted one is known (not 0). A smaller one is wrong unless the other program may have set
	// it.
	mtu := s.mtu
	isTooLarge := mtu != 0 && at.MTU > mtu
	if isTooLarge || (at.MTU < mtu && !s.toleratesMTU(at.MTU)) {
		wrong(fmt.Sprintf("has the MTU %d instead of %d", at.MTU, mtu), func() error { return s.links.LinkSetMTU(link, mtu) })
	}
	if mac := MACOf(s.cfg.Local); !bytes.Equal(at.HardwareAddr, mac) {
		setMAC := func() error { return s.links.LinkSetHardwareAddr(link, mac) }
		wrong(fmt.Sprintf("has the MAC %s instead of %s", at.HardwareAddr, mac), setMAC)
	}
	if mode, err := sysctl.Int("net/ipv6/conf/" + at.Name + "/addr_gen_mode"); err == nil && mode != nl.IN6_ADDR_GEN_MODE_NONE {
		stopGenerating := func() error { return s.links.LinkSetIP6AddrGenMode(link, nl.IN6_ADDR_GEN_MODE_NONE) }
		wrong("generates link-local IPv6 addresses", stopGenerating)
	}
	// rp_filter must be loose (2), because the packets that another gateway passes on have sources that are routed by another
	// interface. accept_local is needed because this node's own tunnel packets come back to it if it has become the holder
	// meanwhile.
	filter, _ := sysctl.OfDevice(at.Name, "rp_filter")
	local, _ := sysctl.OfDevice(at.Name, "accept_local")
	if filter != 2 || local != 1 {
		setSysctls := func() error { return sysctl.Set(at.Index, sysctl.LooseRPFilter, sysctl.AcceptLocal) }
		wrong("lacks rp_filter=2 or accept_local=1", setSysctls)
	}
	if forwards, _ := sysctl.OfDevice(at.Name, "forwarding"); forwards == 0 {
		if hostForwards, _ := sysctl.OfDevice("all", "forwarding"); hostForwards != 0 {
			wrong("does not forward", func() error { return sysctl.Set(at.Index, sysctl.Forwarding) })
		}
	}
	if at.Flags&net.FlagUp == 0 {
		wrong("is down", func() error {
			s.index = 0 // treat the device as new: it lost its addresses and routes when it was set down
			return s.links.LinkSetUp(link)
		})
	}
	return found
}

// toleratesMTU reports whether to leave a smaller MTU on the device. The other program may have set it, if it uses an uplink with
// a smaller MTU than this process knows of. So the MTU is tolerated if some interface's MTU, less the VXLAN overhead, gives
// exactly that value. It then stays tolerated until this process wants another MTU.
func (s *Segment) toleratesMTU(mtu int) bool {
	if mtu == s.toleratedMTU {
		return true
	}
	links, _ := listwatch.RetryDump(s.links.LinkList)
	if slices.ContainsFunc(links, func(l netlink.Link) bool {
		return !uplink.IsOurs(l) && max(l.Attrs().MTU-s.cfg.overhead(), minMTU) == mtu
	}) {
		s.toleratedMTU = mtu
	}
	return mtu == s.toleratedMTU
}

// placeholderAddr is on every host's device, so that a VIP is never the device's only IPv4 address. When a device loses its last
// IPv4 address, the kernel flushes its neighbours, and the packets that wait for them. The address has link scope, so that no CNI
// or kubelet takes it for one of the node's.
var placeholderAddr = netip.MustParsePrefix("169.254.83.1/32")

// missingAddresses returns the addresses that the device needs to resolve neighbours, and does not have.
func (s *Segment) missingAddresses(link netlink.Link) ([]netip.Prefix, error) {
	want := []netip.Prefix{placeholderAddr}
	if slices.ContainsFunc(s.cfg.VIPs, func(v vip.VIP) bool { return v.Addr.Is6() }) {
		// A link-local address that ends in the device's MAC.
		local := [16]byte{0xfe, 0x80}
		copy(local[10:], MACOf(s.cfg.Local))
		want = append(want, netip.PrefixFrom(netip.AddrFrom16(local), 64))
	}
	have, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return s.links.AddrList(link, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the addresses of %s: %w", s.name(), err)
	}
	return slices.DeleteFunc(want, func(p netip.Prefix) bool {
		return slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(p.Addr().AsSlice()) })
	}), nil
}

// ensureAddresses gives the device what it needs to resolve neighbours.
func (s *Segment) ensureAddresses(link netlink.Link) error {
	missing, err := s.missingAddresses(link)
	errs := []error{err}
	for _, p := range missing {
		a := &netlink.Addr{IPNet: ipNet(p), Scope: unix.RT_SCOPE_LINK, Broadcast: net.IPv4zero}
		if p.Addr().Is6() {
			a.Flags, a.Broadcast = unix.IFA_F_NODAD, nil
		}
		if err := s.links.AddrReplace(link, a); err != nil {
			errs = append(errs, fmt.Errorf("add %s on %s: %w", p, s.name(), err))
		}
	}
	return errors.Join(errs...)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// ensureRoutes routes the cloud VIPs into the device. sources has this node's source address for each family. The first
// successful call also removes the routes of VIPs that only an earlier run had, and sets s.pruned. Later calls only add routes
// (AddOnly), because the other program may have another list of VIPs.
func (s *Segment) ensureRoutes(sources []netip.Addr) (err error) {
	for _, family := range inet.Families {
		plan := tunnel.OneTable(family, unix.RT_TABLE_MAIN)
		plan.SharedTableDevice = s.name()
		plan.AddOnly = s.pruned[family]
		source := slices.IndexFunc(sources, func(a netip.Addr) bool { return a.IsValid() && family.Has(a) })
		for _, v := range s.cfg.VIPs {
			switch {
			case !v.Cloud || !family.Has(v.Addr):
			case source < 0:
				plan.AddOnly = true // an earlier run's route stays until the source is known
			default:
				plan.Routes = append(plan.Routes, tunnel.Route{
					Table: unix.RT_TABLE_MAIN, Dst: netip.PrefixFrom(v.Addr, v.Addr.BitLen()),
					Type: tunnel.Unicast, Device: s.name(), Src: sources[source],
				})
			}
		}
		if plan.AddOnly && len(plan.Routes) == 0 {
			continue
		}
		failure := s.cfg.Routes.ApplyRoutes(context.Background(), plan)
		s.pruned[family] = s.pruned[family] || (failure == nil && !plan.AddOnly)
		err = errors.Join(err, failure)
	}
	return err
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}

// removeRenamed deletes the segment's device if other software has renamed it. It finds the device by its MAC, because the
// renaming may have come before this process knew the index. Errors are ignored: if the device stays, its UDP port is reported
// as in use.
func (s *Segment) removeRenamed(want *netlink.Vxlan) {
	links, _ := s.links.LinkList()
	for _, link := range links {
		have, is := link.(*netlink.Vxlan)
		isRenamed := is && have.Name != want.Name
		if isRenamed && have.Port == want.Port && bytes.Equal(have.HardwareAddr, want.HardwareAddr) {
			_ = s.links.LinkDel(link)
		}
	}
}
