package cilium

import (
	"fmt"
	"net/netip"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The keys and values of maps.h.
type (
	address [16]byte
	source  struct {
		Owner        uint64
		Class        uint32
		NoPod, Named bool
		_            uint16
	}
	addrRange struct {
		Bits uint32
		At   address
	}
	target struct {
		Bits, Class uint32
		At          address
	}
	port struct {
		Bits, Set uint32
		At        [4]byte // zero, protocol, port
	}
	flow struct {
		Pod, Peer        address
		PortsAndProtocol uint64
	}
)

func (a address) addr() netip.Addr { return netip.AddrFrom16(a).Unmap() }

// slot returns the address's index in sally_served.
func (a address) slot() uint32 { return uint32(a[14]&0xf)<<8 | uint32(a[15]) }

// bitsOf returns the length of a prefix after IPv4 is mapped into IPv6.
func bitsOf(p netip.Prefix) uint32 { return uint32(128 - p.Addr().BitLen() + p.Bits()) }

// class has the BPF map entries for one list of destinations, which all pods with the same routes share.
type class struct {
	number  uint32
	from    []nf.Target
	targets map[target]uint32
	ports   map[port]uint32
}

// newClass returns the entries for the union of the targets. numberOf gives each different set of ports a number.
func newClass(number uint32, from []nf.Target, numberOf func(ports string) uint32) class {
	c := class{number: number, from: from, targets: map[target]uint32{}, ports: map[port]uint32{}}
	for boxes := nf.Flatten(from); len(boxes) > 0; {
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

// portsOf returns the protocols and ports of one address range as prefixes of port.At, or nil if it has them all.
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
