// Package vip says which addresses move together and when they are announced. It is pure; package layer2 applies its
// decisions to an interface.
package vip

import (
	"net/netip"
)

// VIP is one floating address, and the inside address that moves with it on hosts
// with two networks.
type VIP struct {
	Addr      netip.Addr
	Interface string // "": the interface whose subnet contains the address
	// Via is where nodes send tunnel packets; the zero Addr means Addr itself.
	Via          netip.Addr
	ViaInterface string
	// Gateway is the next hop, on the VIP's interface, for packets that leave with the VIP as source. The zero Addr
	// means the next hop of that interface's own default route, or else the host's routes.
	Gateway netip.Addr
}

// Inside returns the address to which nodes send tunnel packets for the VIP's holder.
func (v VIP) Inside() netip.Addr {
	if v.Via.IsValid() {
		return v.Via
	}
	return v.Addr
}
