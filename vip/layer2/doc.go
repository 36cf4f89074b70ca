// Package layer2 connects this host to the layer 2 networks of the VIPs. It adds and removes addresses, watches links,
// and sends and receives ARP and neighbour discovery.
//
// # Where the address is
//
// On the interface that carries its packets, a VIP could be listed before the node's own address, and the kubelet would
// publish it. Linux accepts packets for the addresses of all its devices, so the VIP is on cnisally-held, a device that
// stays down. helddevice.go says why each kind of software skips that device. An IPv6 VIP skips duplicate address
// detection, which could disable the address permanently.
//
// A local route would hide the VIP as well. But an IPv4 route has no lifetime, which a VIP needs.
//
// The kernel answers ARP for an address of another device, unless strict ARP is on. It never answers NDP for it. The
// gateway answers in just these cases, so that each request gets one reply. Like the kernel, it corrects its neighbour
// entry if the request names a new MAC. Its NDP answers are raw frames, which the fence does not see. They lack the
// override flag, so that a late one cannot displace a new holder.
package layer2
