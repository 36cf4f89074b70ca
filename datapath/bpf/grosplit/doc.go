// Package grosplit segments the tunnel packets that GRO has merged, because Linux can receive such packets but cannot forward
// them. A gateway needs that when it relays tunnel packets to a VIP's holder (package vip/relay). The relay's nftables rules
// pass the packets through lo, where two BPF programs segment them. The programs are tc filters, so they outlive the gateway's
// process, as those rules do.
//
// The first program declares the tunnel's headers to be IP options, the kernel segments what now looks like plain TCP,
// and the second program restores the headers. Limiting GRO instead would slow the host's other traffic, and needs a
// live gateway. Decapsulating the packets would lose the outer source, which the holder checks.
package grosplit
