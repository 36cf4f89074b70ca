package tcx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// key is struct key of ip.h, in network order.
type key struct {
	Src, Dst         [16]byte
	SrcPort, DstPort [2]byte
	Protocol         uint32
}

func keyOf(protocol uint8, src, dst netip.AddrPort) key {
	k := key{Src: src.Addr().As16(), Dst: dst.Addr().As16(), Protocol: uint32(protocol)}
	binary.BigEndian.PutUint16(k.SrcPort[:], src.Port())
	binary.BigEndian.PutUint16(k.DstPort[:], dst.Port())
	return k
}

func (k key) flow() Flow {
	end := func(addr [16]byte, port [2]byte) netip.AddrPort {
		return netip.AddrPortFrom(addrOf(addr), binary.BigEndian.Uint16(port[:]))
	}
	return Flow{Src: end(k.Src, k.SrcPort), Dst: end(k.Dst, k.DstPort)}
}

// addrOf undoes As16, which maps IPv4 addresses into IPv6.
func addrOf(a [16]byte) netip.Addr { return netip.AddrFrom16(a).Unmap() }

// flow is a connection's state on its pod's node. It mirrors struct flow of node.c, which documents the fields.
type flow struct {
	Until       uint64
	Far, Near   [16]byte
	Way         uint64
	Slow        uint32
	Open        uint32
	Interface   uint32
	Ethernet    [14]byte
	_           [6]byte
	Home        uint64
	HomeUntil   uint64
	WireUntil   uint64
	Acked       [2]uint32
	Out, In     hop
	Largest     uint32
	WireLargest uint32
}

// half is the state of one direction of a connection on a gateway. It mirrors struct half of gateway.c, which documents the
// fields.
type half struct {
	Until           uint64
	Far, Near, Addr [16]byte
	Port            [2]byte
	Sum             uint16
	VIP             uint32
	Counter         uint32
	Interface       uint32
	Slow            uint32
	Open            uint32
	Seal            uint64
	Acked           uint32
	Largest         uint32
	Hop             hop
}

// inside identifies the VIP that a local tunnel endpoint belongs to. It mirrors struct inside of gateway.c.
type inside struct{ VIP, Interface uint32 }

// hop records the TOS, TTL and priority that the slow path saw for one direction of a flow. It mirrors struct hop of hop.h.
type hop struct {
	TOS, TTL, DSCP, _ uint8
	Priority          uint32
}

// ofHalf returns the checksum that binds a half to its key. It covers the fields from Far to Interface.
func (s seal) ofHalf(k key, h half) uint64 { return s.of(k, binaryOf(h)[8:72]) }

// Indexes of the counters, as in node.c.
const (
	outOfPods = iota
	intoPods
	slowlyOut
	slowlyIn
)

// Count is a number of packets and their bytes. A GSO packet counts as its segments; bytes count from the IP header on.
type Count struct{ Packets, Bytes uint64 }

func count(m *ebpf.Map, number int) (sum Count, _ error) {
	var each []Count
	if err := m.Lookup(uint32(number), &each); err != nil {
		return sum, fmt.Errorf("read the fast path's counters: %w", err)
	}
	for _, c := range each {
		sum.Packets, sum.Bytes = sum.Packets+c.Packets, sum.Bytes+c.Bytes
	}
	return sum, nil
}

// each calls do for every element of a map.
func each[V any](m *ebpf.Map, do func(key, V)) error {
	if err := bpf.Each(m, do); err != nil {
		return fmt.Errorf("list the fast path's flows: %w", err)
	}
	return nil
}

// forget deletes a flow. A missing flow is no error.
func forget(m *ebpf.Map, k key) error {
	if err := m.Delete(k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return fmt.Errorf("remove a flow from the fast path: %w", err)
	}
	return nil
}
