package netfilter

import "net/netip"

// AddrMap is an nftables map from a ct mark, under Mask, to an address. An SNAT action can take its address from it.
type AddrMap struct {
	Name string
	Mask uint32
	To   map[uint32]netip.Addr
}

// MaskedValues matches a mark if mark&Mask is one of the Values.
type MaskedValues struct {
	Values []uint32
	Mask   uint32
}
