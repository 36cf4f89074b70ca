package cilium

import (
	"fmt"
	"net/netip"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The keys and values of the BPF maps, with the layouts of maps.h. A class is a list of destinations, which all pods with the
// same routes share. Cilium bypasses netfilter, so Sallyport's BPF programs must divert the routes' packets to netfilter. The
// programs recognize such a packet in three lookups:
//  1. The source address gives a class (type source).
//  2. The class and the destination address give a set of ports (type target).
//  3. That set must have the packet's protocol and port (type port).
//
// The keys addrRange, target and port are for longest-prefix-match (LPM) tries. At is the address or port to match, and Bits the
// prefix length. As a target, 203.0.113.0/24 has 152 Bits: 32 for Class, 96 for the mapping into IPv6, and its own 24.
type (
	// address is an IPv6 address, or an IPv4-mapped one.
	address [16]byte
	// source is the value for a pod's address or a pod CIDR.
	source struct {
		Owner             uint64 // identifies the pod, to tell it from the next pod with the same address
		Class             uint32 // 0: the pod has no destination that netfilter must see
		NoPod, InspectDNS bool   // NoPod: no pod has the address. InspectDNS ("named" in C): inspect its DNS responses
		_                 uint16
	}
	// addrRange is the key for a pod CIDR.
	addrRange struct {
		Bits uint32
		At   address
	}
	// target is the key for a destination CIDR of a class. Its value is the number of a set of ports, or 0 for all ports.
	target struct {
		Bits, Class uint32
		At          address
	}
	// port is the key for a range of ports in a set.
	port struct {
		Bits, Set uint32
		At        [4]byte // zero, protocol, port
	}
	// flow is the key for a connection.
	flow struct {
		Pod, Peer        address
		PortsAndProtocol uint64
	}
)

func (a address) addr() netip.Addr { return netip.AddrFrom16(a).Unmap() }

// slot returns the address's index in the array sally_served, which records whether a packet for the pod has ever come out of
// the tunnel. Addresses with the same last 12 bits share a slot.
func (a address) slot() uint32 { return uint32(a[14]&0xf)<<8 | uint32(a[15]) }

// bitsOf returns the length of a prefix after IPv4 is mapped into IPv6.
func bitsOf(p netip.Prefix) uint32 { return uint32(128 - p.Addr().BitLen() + p.Bits()) }

// class has the BPF map entries for one list of destinations, which all pods with the same routes share.
type class struct {
	number       uint32
	destinations []nf.Target       // the destinations that targets and ports were computed from
	targets      map[target]uint32 // the value is the number of a set of ports
	ports        map[port]uint32   // the value is always 1
}

// newClass returns the entries for the union of the destinations. numberOf gives each different set of ports a number.
func newClass(number uint32, destinations []nf.Target, numberOf func(ports string) uint32) class {
	c := class{number: number, destinations: destinations, targets: map[target]uint32{}, ports: map[port]uint32{}}
	// Flatten cuts the destinations into disjoint boxes. A box is a range of addresses (First to Last), with a range of protocols
	// and a range of ports. Each round takes the n leading boxes that have the same addresses, and makes one set of their ports.
	for boxes := nf.Flatten(destinations); len(boxes) > 0; {
		n := 1
		for n < len(boxes) && boxes[n].First == boxes[0].First {
			n++
		}
		var set uint32
		if ports := portsOf(boxes[:n]); ports != nil {
			set = numberOf(fmt.Sprint(ports))
			for _, p := range ports {
				c.ports[port{32 + uint32(p.Bits()), set, p.Addr().As4()}] = 1
			}
		}
		for _, p := range nf.Prefixes(boxes[0].First, boxes[0].Last) {
			c.targets[target{32 + bitsOf(p), number, p.Addr().As16()}] = set
		}
		boxes = boxes[n:]
	}
	return c
}

// portsOf returns the protocols and ports of one address range, or nil if it has them all. It encodes them as IPv4 prefixes over
// the four bytes of port.At, so that nf.Prefixes can split a range of ports. TCP port 443 becomes 0.6.1.187/32.
func portsOf(boxes []nf.Box) (all []netip.Prefix) {
	if b := boxes[0]; b.FirstProtocol == 0 && b.LastProtocol == 255 && b.Ports == nf.EveryPort {
		return nil
	}
	for _, b := range boxes {
		for protocol := int(b.FirstProtocol); protocol <= int(b.LastProtocol); protocol++ {
			at := func(p uint16) netip.Addr { return netip.AddrFrom4([4]byte{0, byte(protocol), byte(p >> 8), byte(p)}) }
			all = append(all, nf.Prefixes(at(b.Ports.First), at(b.Ports.Last))...)
		}
	}
	return all
}
