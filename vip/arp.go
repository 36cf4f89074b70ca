package vip

// Silenced reports whether this value of arp_ignore on a VIP's interface keeps the kernel from answering ARP for the
// VIP. Value 2 requires an address of the VIP's subnet on the interface (near). Value 3 ignores addresses of scope
// host, which a VIP has unless route_localnet is set (localnet). See arp_ignore in net/ipv4/arp.c and
// confirm_addr_indev in net/ipv4/devinet.c.
func Silenced(ignore int, near, localnet bool) bool {
	switch ignore {
	case 2:
		return !near
	case 3:
		return !localnet
	case 8:
		return true
	}
	return false
}
