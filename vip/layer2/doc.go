// Package layer2 connects this host to the layer 2 networks of the VIPs. It adds and removes addresses, watches links,
// and sends and receives ARP and neighbour discovery.
//
// # Where the address is
//
// On the interface that carries its packets, a VIP could be listed before the node's own address, and the kubelet would publish
// it as the node's IP. Linux accepts packets for the addresses of all its devices, so the VIP is on cnisally-held, a device
// that stays down. helddevice.go says why the kubelet and the CNIs ignore that device. An IPv6 VIP skips duplicate address
// detection, which could disable the address permanently.
//
// A route of type local, instead of an address, would hide the VIP from the kubelet as well. But an IPv4 route cannot expire,
// and a VIP must: the kernel has to remove it by itself if the gateway dies.
//
// The kernel answers ARP for an address of another device, unless strict ARP (arp_ignore) is on. It never answers NDP for such
// an address. The gateway process answers exactly where the kernel does not, so that each request gets one reply. Like the
// kernel, the gateway corrects its neighbour entry if the request names a new MAC. Its NDP answers are raw frames. They bypass
// the fence, the nftables rules that silence a VIP once its lease has expired. So they lack the override flag, and a late one
// cannot displace a new holder's MAC.
package layer2
