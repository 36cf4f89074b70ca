package conntrack

import (
	"net/netip"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Anchors has the VIP of each of this host's anchors. An anchor is a private address that a cloud maps to the VIP. It
// takes the VIP's place in this host's kernel, and nowhere else: every gateway has its own.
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
	if e.Callback() {
		public.Original.Dst = a.VIP(e.Original.Dst)
	} else {
		public.Reply.Dst = a.VIP(e.Reply.Dst)
	}
	return public
}
