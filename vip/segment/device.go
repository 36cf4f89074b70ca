package segment

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/vip"
)

const netlinkRoute = unix.NETLINK_ROUTE

// keepDevice returns the device, which it creates or corrects if necessary.
func (s *Segment) keepDevice(mtu int) (netlink.Link, error) {
	want := &netlink.Vxlan{
		LinkAttrs: netlink.LinkAttrs{Name: vip.SegmentDevice, MTU: mtu, HardwareAddr: MACOf(s.cfg.Local), TxQLen: -1},
		VxlanId:   int(s.cfg.VNI), Port: int(s.cfg.Port), SrcAddr: s.cfg.Local.AsSlice(), Learning: true, UDPCSum: true,
	}
	link, err := s.links.LinkByName(vip.SegmentDevice)
	if err == nil {
		have, is := link.(*netlink.Vxlan)
		if !is {
			return nil, fmt.Errorf("device %s exists and is not Sallyport's (kind %s): rename it", vip.SegmentDevice, link.Type())
		}
		if have.VxlanId != want.VxlanId || have.Port != want.Port || !have.SrcAddr.Equal(want.SrcAddr) {
			if err := s.links.LinkDel(link); err != nil {
				return nil, fmt.Errorf("remove %s, which has other parameters: %w", vip.SegmentDevice, err)
			}
			err = netlink.LinkNotFoundError{}
		}
	}
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		if err := s.links.LinkAdd(want); err != nil && !errors.Is(err, unix.EEXIST) { // the host's other program may be faster
			return nil, fmt.Errorf("create %s: %w", vip.SegmentDevice, err)
		}
		if link, err = s.links.LinkByName(vip.SegmentDevice); errors.As(err, &netlink.LinkNotFoundError{}) {
			return nil, s.portTaken()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read device %s: %w", vip.SegmentDevice, err)
	}
	return link, s.configure(link, mtu)
}

func (s *Segment) portTaken() error {
	return fmt.Errorf("UDP port %d is in use on this host: choose another with --segment-port, the same on all nodes", s.cfg.Port)
}

func (s *Segment) configure(link netlink.Link, mtu int) error {
	// The host's two programs may know different underlays, so each sets the MTU only when its own value changes.
	if link.Attrs().MTU > mtu || link.Attrs().MTU < mtu && mtu != s.mtu {
		if err := s.links.LinkSetMTU(link, mtu); err != nil {
			return fmt.Errorf("set MTU %d on %s: %w", mtu, vip.SegmentDevice, err)
		}
	}
	if s.mtu = mtu; link.Attrs().Flags&net.FlagUp != 0 {
		return nil
	}
	s.index = 0                                                        // its addresses and routes went when it was set down
	_ = s.links.LinkSetIP6AddrGenMode(link, nl.IN6_ADDR_GEN_MODE_NONE) // fails on a host without IPv6
	err := s.links.LinkSetUp(link)
	if errors.Is(err, unix.EADDRINUSE) {
		return s.portTaken()
	}
	if err != nil {
		return fmt.Errorf("bring up %s: %w", vip.SegmentDevice, err)
	}
	return nil
}

// linkAddr is on every host's device. With its last IPv4 address a device would lose its neighbours, and the packets that
// wait for them. The address has link scope, so that no CNI or kubelet takes it for one of the node's.
var linkAddr = netip.MustParsePrefix("169.254.83.1/32")

// missingAddresses returns the addresses that the device needs to resolve neighbours, and does not have.
func (s *Segment) missingAddresses(link netlink.Link) ([]netip.Prefix, error) {
	want := []netip.Prefix{linkAddr}
	if slices.ContainsFunc(s.cfg.VIPs, func(v vip.VIP) bool { return v.Addr.Is6() }) {
		local := [16]byte{0xfe, 0x80}
		copy(local[10:], MACOf(s.cfg.Local))
		want = append(want, netip.PrefixFrom(netip.AddrFrom16(local), 64))
	}
	have, err := listed.Whole(func() ([]netlink.Addr, error) { return s.links.AddrList(link, netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list the addresses of %s: %w", vip.SegmentDevice, err)
	}
	return slices.DeleteFunc(want, func(p netip.Prefix) bool {
		return slices.ContainsFunc(have, func(a netlink.Addr) bool { return a.IP.Equal(p.Addr().AsSlice()) })
	}), nil
}

// keepAddresses gives the device what it needs to resolve neighbours and to accept relayed packets.
func (s *Segment) keepAddresses(link netlink.Link) error {
	missing, err := s.missingAddresses(link)
	errs := []error{err, acceptRelayed(link.Attrs().Index)}
	for _, p := range missing {
		a := &netlink.Addr{IPNet: ipNet(p), Scope: unix.RT_SCOPE_LINK, Broadcast: net.IPv4zero}
		if p.Addr().Is6() {
			a.Flags, a.Broadcast = unix.IFA_F_NODAD, nil
		}
		if err := s.links.AddrReplace(link, a); err != nil {
			errs = append(errs, fmt.Errorf("add %s on %s: %w", p, vip.SegmentDevice, err))
		}
	}
	return errors.Join(errs...)
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// acceptRelayed sets rp_filter to loose, because relayed packets come from addresses that are routed elsewhere. It sets
// accept_local, because this node's own tunnel packets come back to it if it has become the holder meanwhile.
func acceptRelayed(index int) error {
	filter, _ := sysctl.OfDevice(vip.SegmentDevice, "rp_filter")
	local, _ := sysctl.OfDevice(vip.SegmentDevice, "accept_local")
	if filter == 2 && local == 1 {
		return nil // a write may cause an event, and so another Apply
	}
	if err := sysctl.Set(index, sysctl.LooseRPFilter, sysctl.AcceptLocal); err != nil {
		return fmt.Errorf("set rp_filter and accept_local on %s: %w", vip.SegmentDevice, err)
	}
	return nil
}

// keepRoutes routes the cloud VIPs into the device. It first removes the routes of VIPs that an earlier run had. Later
// it removes none, because the host's other program may have another list of VIPs.
func (s *Segment) keepRoutes(sources []netip.Addr) (err error) {
	for _, v6 := range []bool{false, true} {
		plan := tunnel.OneTable(v6, unix.RT_TABLE_MAIN)
		plan.Shares = vip.SegmentDevice
		plan.AddOnly = s.pruned[v6]
		source := slices.IndexFunc(sources, func(a netip.Addr) bool { return a.IsValid() && a.Is6() == v6 })
		for _, v := range s.cfg.VIPs {
			switch {
			case !v.Cloud || v.Addr.Is6() != v6:
			case source < 0:
				plan.AddOnly = true // an earlier run's route stays until the source is known
			default:
				plan.Routes = append(plan.Routes, tunnel.Route{
					Table: unix.RT_TABLE_MAIN, Dst: netip.PrefixFrom(v.Addr, v.Addr.BitLen()), Type: tunnel.Unicast, Device: vip.SegmentDevice, Src: sources[source],
				})
			}
		}
		if plan.AddOnly && len(plan.Routes) == 0 {
			continue
		}
		failure := s.cfg.Routes.ApplyRoutes(context.Background(), plan)
		s.pruned[v6] = s.pruned[v6] || (failure == nil && !plan.AddOnly)
		err = errors.Join(err, failure)
	}
	return err
}

func addrOf(ip net.IP) netip.Addr {
	a, _ := netip.AddrFromSlice(ip)
	return a.Unmap()
}
