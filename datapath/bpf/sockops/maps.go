package sockops

import (
	"errors"

	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/steer"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The BPF program in retry.c shortens a TCP connection's retransmission timeouts, so that packets lost in a failover are resent
// sooner. It does so only if two BPF maps match the connection. The first maps a pod's address to its class, a number that pods
// with the same routes share. The second maps class and destination to port ranges.

// portRanges is how many ranges of ports a destination has room for.
const portRanges = 8

// exceptions is the class number under which the map stores the CIDRs that are excluded from all classes.
const exceptions = 0x7fffffff

// key is struct destination of retry.c, a longest-prefix match.
type key struct {
	Bits  uint32 // prefix length, over Class and Addr
	Class uint32
	Addr  [16]byte
}

// value is struct ports of retry.c. An unused range has First > Last.
type value [portRanges]portRange

type portRange struct{ First, Last uint16 }

// apply makes the BPF maps equal to want. While it runs, a new connection may still get the kernel's default timeout, or the
// shorter one although its pod has just lost the route.
func (m retryMaps) apply(want steer.Retries) error {
	classes := map[[16]byte]uint32{}
	for addr, class := range want.Classes {
		classes[addr.As16()] = uint32(class)
	}
	destinations := map[key]value{}
	for d, ports := range want.Destinations {
		destinations[keyOf(d)] = valueOf(ports)
	}
	for _, p := range want.Except {
		destinations[keyOf(steer.Destination{Class: exceptions, Prefix: p})] = value{}
	}
	_, destinationsErr := bpf.SyncMap(m.SallyDests, destinations, "destinations of routes")
	_, classesErr := bpf.SyncMap(m.SallyPods, classes, "addresses of selected pods")
	return errors.Join(destinationsErr, classesErr)
}

func keyOf(d steer.Destination) key {
	bits := d.Prefix.Bits()
	if d.Prefix.Addr().Is4() {
		bits += 96 // IPv4 is mapped into IPv6
	}
	return key{Bits: uint32(32 + bits), Class: uint32(d.Class), Addr: d.Prefix.Addr().As16()} // the 32 bits of Class always count
}

// valueOf converts sorted port ranges. If there are too many, the last range grows to cover the rest, gaps included.
func valueOf(ports []nf.Ports) value {
	var v value
	for i := range v {
		v[i] = portRange{First: 1, Last: 0}
	}
	for i, p := range ports {
		if i < portRanges {
			v[i] = portRange{First: p.First, Last: p.Last}
		} else {
			v[portRanges-1].Last = p.Last
		}
	}
	return v
}
