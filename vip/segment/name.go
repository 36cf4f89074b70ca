package segment

import (
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/vip"
)

// The segment is the VXLAN network for routed VIPs, which move by BGP or by a cloud's API. Its device has one of two names:
//   - Normally it is vip.SegmentDevice.
//   - On a node with Cilium it is vip.HiddenSegmentDevice, a name that Cilium ignores. Cilium would otherwise lower the MTU of
//     all the node's pods, because it gives them the smallest MTU of the devices that it attaches to.
//
// The gateway and the agent share the device and restart at different times, so an existing device usually keeps its name.

// ChooseName chooses the name of the segment's device, and sets it as the Interface of the routed VIPs.
func ChooseName(vips []vip.VIP, tunnelDevice string) {
	name := vip.SegmentDevice
	switch link, err := Find(); {
	case needsBGPSpeaker(vips): // keeps the default name
	case err == nil: // if the device exists
		name = link.Attrs().Name
	case strings.HasPrefix(tunnelDevice, tunnel.CiliumIgnoredPrefix): // the tunnel device has such a name if the node has Cilium
		name = vip.HiddenSegmentDevice
	}
	for i := range vips {
		if vips[i].Routed {
			vips[i].Interface = name
		}
	}
}

// needsBGPSpeaker reports whether a BGP speaker announces one of the VIPs. The speaker's configuration refers to the device as
// vip.SegmentDevice, so the device must have that name.
func needsBGPSpeaker(vips []vip.VIP) bool {
	return slices.ContainsFunc(vips, func(v vip.VIP) bool { return v.Routed && !v.Cloud })
}

// Find returns the host's device, by either of its names.
func Find() (netlink.Link, error) {
	if link, err := netlink.LinkByName(vip.HiddenSegmentDevice); err == nil {
		return link, nil
	}
	return netlink.LinkByName(vip.SegmentDevice)
}

// Replaced reports whether the other Sallyport process on this host (agent or gateway) has recreated the device under its other
// name, which this process must then use too.
func Replaced(vips []vip.VIP) bool {
	link, err := Find()
	return err == nil && link.Attrs().Name != vip.SegmentOf(vips) && !needsBGPSpeaker(vips)
}

func (s *Segment) name() string { return vip.SegmentOf(s.cfg.VIPs) }
