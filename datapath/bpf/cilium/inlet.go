package cilium

import (
	"errors"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// Cilium forwards pods' packets past netfilter, so they would miss the agent's rules. Sallyport's BPF programs redirect such a
// packet to the ingress of an "inlet", from where it passes netfilter. The two inlets are the ends of one veth pair. One takes
// DNS responses, and the other takes all other packets.
//
// inlets has their interface indexes, in the layout of struct inlets in the C code.
type inlets struct{ Packets, Responses uint32 }

// inletMAC is the inlets' MAC address. hand_in in the C code writes it as a packet's destination.
var inletMAC = net.HardwareAddr{2, 0x53, 0x41, 0x4c, 0, 1}

func isMissing(err error) bool { return errors.As(err, &netlink.LinkNotFoundError{}) }

// ensureInlets creates and configures the inlets as needed. It sets their interface alias to dir, the directory in which the
// BPF objects are pinned, so that Remove can find them.
func ensureInlets(dir string) (inlets, error) {
	if _, err := netlink.LinkByName(steer.Inlet); isMissing(err) {
		attrs := netlink.NewLinkAttrs()
		attrs.Name, attrs.HardwareAddr, attrs.MTU = steer.Inlet, inletMAC, 65535
		pair := netlink.NewVeth(attrs)
		pair.PeerName, pair.PeerHardwareAddr = steer.ResponseInlet, inletMAC
		if err := netlink.LinkAdd(pair); err != nil {
			return inlets{}, fmt.Errorf("create the veth %s: %w", steer.Inlet, err)
		}
	}
	packets, err := ensureInlet(steer.Inlet, dir, 1)
	responses, responsesErr := ensureInlet(steer.ResponseInlet, dir, 2)
	return inlets{packets, responses}, errors.Join(err, responsesErr)
}

// ensureInlet configures one inlet, and returns its index. Packets come in from addresses that are routed elsewhere, so its
// rp_filter is loose. Even a loose filter needs an address on the device, so it gets 127.83.0.number, which affects nothing
// else.
func ensureInlet(name, alias string, number byte) (uint32, error) {
	l, err := netlink.LinkByName(name)
	if err != nil {
		return 0, fmt.Errorf("find %s: %w", name, err)
	}
	attrs := l.Attrs()
	acceptsLocal := name == steer.ResponseInlet // the DNS server may be the node itself
	isOursAndUp := attrs.Flags&net.FlagUp != 0 && attrs.Alias == alias
	hasSysctls := func() bool {
		return !sysctlDiffers(name, "rp_filter", 2) && (!acceptsLocal || !sysctlDiffers(name, "accept_local", 1))
	}
	if isOursAndUp && hasSysctls() {
		return uint32(attrs.Index), nil
	}
	settings := []sysctl.Setting{sysctl.LooseRPFilter}
	if acceptsLocal {
		settings = append(settings, sysctl.AcceptLocal)
	}
	err = sysctl.Set(attrs.Index, settings...)
	_ = netlink.LinkSetIP6AddrGenMode(l, nl.IN6_ADDR_GEN_MODE_NONE) // fails on a host without IPv6
	addr := &netlink.Addr{IPNet: netlink.NewIPNet(net.IP{127, 83, 0, number}), Scope: unix.RT_SCOPE_HOST}
	if err = errors.Join(err, netlink.AddrReplace(l, addr), netlink.LinkSetAlias(l, alias)); err == nil {
		err = netlink.LinkSetUp(l)
	}
	if err != nil {
		return 0, fmt.Errorf("set up %s: %w", name, err)
	}
	return uint32(attrs.Index), nil
}

// sysctlDiffers reports whether an IPv4 sysctl of the device is known to have another value. udev applies the host's sysctl.d
// to a new device, possibly after the agent has set it up.
func sysctlDiffers(device, setting string, want int) bool {
	have, err := sysctl.OfDevice(device, setting)
	return err == nil && have != want
}

// pinnedAt returns the directory of the BPF pins, as recorded in the inlet's alias, or "" if there is no inlet.
func pinnedAt() (string, error) {
	l, err := netlink.LinkByName(steer.Inlet)
	switch {
	case isMissing(err):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("find %s: %w", steer.Inlet, err)
	}
	return l.Attrs().Alias, nil
}

func removeInlets() error {
	l, err := netlink.LinkByName(steer.Inlet)
	if err == nil {
		err = netlink.LinkDel(l)
	}
	if err != nil && !isMissing(err) {
		return fmt.Errorf("delete %s: %w", steer.Inlet, err)
	}
	return nil
}
