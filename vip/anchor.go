package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// An anchor is the private address that a cloud maps a VIP to. Each gateway has its own, within the CIDRs of the option anchor=
// (VIP.AnchorRanges). With anchor=10.0.1.8/29, one gateway may have 10.0.1.9, and another 10.0.1.10.
//
// The node's own address is never an anchor. While the node held the VIP, all of its masqueraded traffic would use the VIP. While
// the VIP was elsewhere, the VIP's traffic would leave with the node's public address.

// ResolveAnchors returns a copy of the VIPs with this host's Anchor, Uplink and next hop filled in. If it cannot find a VIP's
// anchor, it puts the reason into NoAnchor.
func ResolveAnchors(vips []VIP, nodeIP netip.Addr, ifaces []Interface) []VIP {
	vips = slices.Clone(vips)
	for i, v := range vips {
		if v.AnchorRanges == nil {
			continue
		}
		if j := slices.IndexFunc(vips, v.sharesAnchors); j >= 0 {
			vips[i].NoAnchor = fmt.Sprintf("its anchor= overlaps that of %s, so packets could leave with the wrong VIP: give each VIP its own CIDRs in anchor=", vips[j].Addr)
		} else if anchored, err := resolveAnchor(v, nodeIP, ifaces); err != nil {
			vips[i].NoAnchor = err.Error()
		} else {
			vips[i] = anchored
		}
	}
	return vips
}

// sharesAnchors reports whether the anchor= CIDRs of two different VIPs overlap, which is a mistake. Until the cloud has moved a
// VIP, its new holder sends copies of its packets through the other gateways. A copy has the holder's anchor, and they find its
// VIP only by the CIDR that contains that anchor.
func (v VIP) sharesAnchors(other VIP) bool {
	overlapsOther := func(p netip.Prefix) bool { return slices.ContainsFunc(other.AnchorRanges, p.Overlaps) }
	return v.Addr != other.Addr && slices.ContainsFunc(v.AnchorRanges, overlapsOther)
}

func resolveAnchor(v VIP, nodeIP netip.Addr, ifaces []Interface) (VIP, error) {
	within := func(a netip.Addr) bool {
		return cidrs.Contain(v.AnchorRanges, a)
	}
	var found []netip.Addr
	var uplink Interface
	for _, i := range ifaces {
		for _, p := range i.Prefixes {
			a := p.Addr()
			isCandidate := within(a) && a != nodeIP
			isOnUplink := v.Uplink == "" || v.Uplink == i.Name
			if isCandidate && isOnUplink && !slices.Contains(found, a) {
				found, uplink = append(found, a), i
			}
		}
	}
	switch {
	case len(found) > 1:
		return v, fmt.Errorf("this host has several addresses in anchor= (%v): narrow the CIDR to one address of each gateway", found)
	case len(found) == 0 && within(nodeIP):
		return v, errors.New("this host's only address in anchor= is --node-ip, which other traffic uses too: add a second private address")
	case len(found) == 0:
		return v, fmt.Errorf("this host has no address in anchor= (it has %s): add the anchor to the uplink",
			describeInterfaces(ifaces))
	}
	v.Anchor, v.Uplink = found[0], uplink.Name
	// v.Gateway is the next hop. Unless the option gateway= gives it, it is the first host address of the anchor's subnet.
	if v.Gateway.IsValid() {
		return v, nil
	}
	// A secondary address is often added as /32, next to a primary one that has the subnet.
	var subnet netip.Prefix
	for _, p := range uplink.Prefixes {
		if !p.IsSingleIP() && p.Contains(v.Anchor) && p.Bits() > subnet.Bits() {
			subnet = p
		}
	}
	if v.Gateway = subnet.Masked().Addr().Next(); !subnet.IsValid() || v.Gateway == v.Anchor {
		return v, fmt.Errorf("the next hop of the anchor %s on %s is unknown: add gateway=ROUTER to the VIP", v.Anchor, uplink.Name)
	}
	return v, nil
}
