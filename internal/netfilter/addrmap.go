package netfilter

import "net/netip"

// AddrMap has an address for some values of a connection's mark under Mask.
type AddrMap struct {
	Name string
	Mask uint32
	To   map[uint32]netip.Addr
}

// MaskedValues are one or more values under a mask.
type MaskedValues struct {
	Values []uint32
	Mask   uint32
}
