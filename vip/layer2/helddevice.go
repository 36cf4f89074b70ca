package layer2

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// HeldDevice is the name of a device that stays down, and has the addresses of the VIPs that this host holds. They are not
// on the interfaces that carry their packets. Linux accepts packets for an address on any interface, also if the address is
// on a device that is down.
//
// The purpose is that other software does not mistake a VIP for the node's IP. The kubelet and k3s read only the default route's
// interface and lo. Talos and Cilium skip a device that is down, and Calico skips a name that begins with "cni".
//
// It is a VXLAN device, because not every kernel has dummy devices, and because the cleanup of Sallyport's VXLAN tunnel then
// removes it too. The option GPE makes it a point-to-point device, which network managers leave alone.
const HeldDevice = tunnel.VIPDevicePrefix + "held"

// heldPort is the discard port. The device opens no socket while it is down.
const heldPort = 9

// heldDeviceName returns the name of the device for the VRF with that index, where 0 means no VRF. Each VRF needs its own
// device, because it accepts packets only for its own devices' addresses.
func heldDeviceName(vrf int) string {
	if vrf == 0 {
		return HeldDevice
	}
	return fmt.Sprintf("%s%x", tunnel.VIPDevicePrefix, vrf)
}

// withAddressDevice returns e with its interface replaced by the device that gets the address, which is usually HeldDevice.
func (h *Host) withAddressDevice(e InterfaceAddr) (InterfaceAddr, error) {
	if e.PrefixRoute {
		return e, nil // a BGP VIP stays on e.Interface, which the BGP speaker watches
	}
	device, err := h.ensureHeldDevice(e.VRF)
	if err != nil {
		return e, err
	}
	if e.Addr.Is6() && h.lacksIPv6(device.Name) {
		// The gateway's pod cannot write the sysctl. An address on e.Interface is better than no traffic.
		return e, nil
	}
	e.Interface = device.Name
	e.Index = device.Index
	return e, nil
}

// lacksIPv6 reports whether IPv6 is off on a device. A new device inherits net.ipv6.conf.default.disable_ipv6.
func (h *Host) lacksIPv6(device string) bool {
	var off int
	_ = h.InNamespace(func() (err error) { // adding the address reports what else is wrong
		off, err = sysctl.Int("net/ipv6/conf/" + device + "/disable_ipv6")
		return err
	})
	return off != 0
}

// ensureHeldDevice returns the device, which it creates or corrects if necessary.
func (h *Host) ensureHeldDevice(vrf int) (*netlink.LinkAttrs, error) {
	name := heldDeviceName(vrf)
	link, err := h.links.LinkByName(name)
	if errors.As(err, &netlink.LinkNotFoundError{}) {
		if err = h.createHeldDevice(name, vrf); err == nil || errors.Is(err, unix.EEXIST) {
			link, err = h.links.LinkByName(name)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create the VXLAN device %s: %w", name, err)
	}
	if !isHeldDevice(link, vrf) {
		return nil, fmt.Errorf("device %s exists and is not Sallyport's (kind %s): rename it", name, link.Type())
	}
	if link.Attrs().Flags&net.FlagUp != 0 {
		if err := h.links.LinkSetDown(link); err != nil {
			return nil, fmt.Errorf("set %s down: %w", name, err)
		}
	}
	if link.Attrs().MasterIndex != vrf {
		if err := h.links.LinkSetMasterByIndex(link, vrf); err != nil {
			return nil, fmt.Errorf("move %s to the VRF of the VIP's interface: %w", name, err)
		}
	}
	return link.Attrs(), nil
}

// isHeldDevice reports whether the link is the HeldDevice of a VRF, whatever its name. It compares the UDP port, and the VNI,
// which is the VRF's index.
func isHeldDevice(link netlink.Link, vrf int) bool {
	device, is := link.(*netlink.Vxlan)
	isOurs := is && device.FlowBased && device.Port == heldPort
	return isOurs && device.VxlanId == vrf
}

// onHeldDevice reports whether the address is on HeldDevice, or on its counterpart in a VRF.
func (h *Host) onHeldDevice(a address) bool {
	link, err := h.links.LinkByIndex(a.index)
	return err == nil && isHeldDevice(link, link.Attrs().MasterIndex)
}

// createHeldDevice creates the device, or gives a renamed one its name back.
func (h *Host) createHeldDevice(name string, vrf int) error {
	links, err := h.linkList()
	if err != nil {
		return err
	}
	for _, link := range links {
		if isHeldDevice(link, vrf) {
			return errors.Join(h.links.LinkSetDown(link), h.links.LinkSetName(link, name))
		}
	}
	req := nl.NewNetlinkRequest(unix.RTM_NEWLINK, unix.NLM_F_CREATE|unix.NLM_F_EXCL|unix.NLM_F_ACK)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_ROUTE: h.addrSocket}
	req.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	req.AddData(nl.NewRtAttr(unix.IFLA_IFNAME, nl.ZeroTerminated(name)))
	info := nl.NewRtAttr(unix.IFLA_LINKINFO, nil)
	info.AddRtAttr(unix.IFLA_INFO_KIND, nl.NonZeroTerminated("vxlan"))
	data := info.AddRtAttr(unix.IFLA_INFO_DATA, nil)
	data.AddRtAttr(unix.IFLA_VXLAN_ID, nl.Uint32Attr(uint32(vrf)))
	data.AddRtAttr(unix.IFLA_VXLAN_COLLECT_METADATA, []byte{1})
	data.AddRtAttr(unix.IFLA_VXLAN_GPE, nil)
	data.AddRtAttr(unix.IFLA_VXLAN_LEARNING, []byte{0})
	data.AddRtAttr(unix.IFLA_VXLAN_PORT, nl.Uint16Attr(networkOrder(heldPort)))
	req.AddData(info)
	_, err = req.Execute(unix.NETLINK_ROUTE, 0)
	return err
}
