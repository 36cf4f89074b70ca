package conntrack

import (
	"net/netip"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Anchors maps each of this host's anchors to its VIP. An anchor is a private address of one gateway, which a cloud NATs 1:1 to
// the VIP. The gateway's kernel SNATs to the anchor, so its conntrack entries have the anchor in place of the VIP. Every gateway
// has its own anchors, which mean nothing on another host.
type Anchors map[netip.Addr]netip.Addr

// AnchorsOf returns the anchors of the policy routes that have one.
func AnchorsOf(policyRoutes []tunnel.PolicyRoute) Anchors {
	anchors := Anchors{}
	for _, w := range policyRoutes {
		if w.Anchor.IsValid() {
			anchors[w.Anchor] = w.VIP
		}
	}
	return anchors
}

// VIP returns the VIP for which an address stands. That is the address itself unless it is an anchor.
func (a Anchors) VIP(addr netip.Addr) netip.Addr {
	if vip, is := a[addr]; is {
		return vip
	}
	return addr
}

// Public returns a copy of a gateway's entry as the partner sees it, with the VIP in place of an anchor.
func (a Anchors) Public(e *Entry) Entry {
	public := *e
	if e.Callback() { // an inbound connection to the VIP
		public.Original.Dst = a.VIP(e.Original.Dst)
	} else {
		public.Reply.Dst = a.VIP(e.Reply.Dst)
	}
	return public
}
