package tcx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// This file has the Go forms of the keys and values in the fast path's BPF maps. Their layout must match the C structs.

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

// flow is a connection's state on its pod's node. It mirrors struct flow of node.c, whose field names are given in parentheses
// where they differ.
//
// A flow's lease is its permission to bypass netfilter for one second. A packet that passes netfilter (the slow path) renews it.
// A flow has three leases: for the pod's packets, for the same packets once they are encapsulated, and for the replies. They are
// unrelated to the election's lease of a VIP.
//
// A seal is a checksum over some fields and the entry's key. The kernel may reuse a map element for another key while a BPF
// program still reads it. The seal shows that the fields were written for the key that the program has looked up.
type flow struct {
	LeaseUntil          uint64   // end of the lease for the pod's packets (until)
	RemoteEnd, LocalEnd [16]byte // the tunnel's endpoints (ends)
	EndsSeal            uint64   // seal of RemoteEnd and LocalEnd (ends_seal)
	SlowPackets         uint32   // packets that netfilter saw before Offloaded was set (slow)
	Offloaded           uint32   // 1: the connection is on the fast path (open)
	Interface           uint32   // the pod's host-side interface; 0 until its first packet
	Ethernet            [14]byte // header for packets to the pod
	_                   [6]byte
	PodSeal             uint64    // seal of Interface and Ethernet (home_seal)
	ReplyLeaseUntil     uint64    // end of the lease for replies (home_until)
	TunnelLeaseUntil    uint64    // end of the lease for the encapsulated packets (wire_until)
	Acked               [2]uint32 // TCP acknowledgement numbers of the pod and of the partner
	Out, In             hop       // TOS, TTL and priority of the pod's packets, and of the replies
	MaxSize             uint32    // the largest packet that the lease for the pod's packets allows (largest)
	TunnelMaxSize       uint32    // the same for the encapsulated packets (wire_largest)
}

// half is the state of one direction of a connection on a gateway. It mirrors struct half of gateway.c.
type half struct {
	LeaseUntil                uint64   // end of the lease (until)
	RemoteEnd, LocalEnd, Addr [16]byte // the tunnel's endpoints (ends), and the address that NAT writes
	Port                      [2]byte  // the port that NAT writes
	ChecksumDelta             uint16   // what writing Addr adds to a checksum
	VIPIndex                  uint32   // into the LeaseMap, which says until when this gateway holds each VIP (vip)
	Counter                   uint32   // index of the traffic counter
	Interface                 uint32   // egress interface towards the partner
	SlowPackets               uint32   // packets that netfilter saw (slow)
	Offloaded                 uint32   // 1: the connection is on the fast path (open)
	Seal                      uint64   // see ofHalf
	Acked                     uint32   // TCP acknowledgement number
	MaxSize                   uint32   // the largest packet that the lease allows (largest)
	Hop                       hop
	_                         uint32
}

// vipAtEndpoint is the map's value for a local tunnel endpoint: the VIP that it belongs to, and the interface on which nodes
// reach it (0: any underlay interface). It mirrors struct inside of gateway.c.
type vipAtEndpoint struct{ VIPIndex, Interface uint32 }

// hop records the TOS, TTL, priority and fwmark that the slow path saw for one direction of a flow. It mirrors struct hop of hop.h.
type hop struct {
	TOS, TTL, DSCP, _ uint8
	Priority, Mark    uint32
}

// ofHalf returns the value for a half's Seal. It covers the key, and the fields from RemoteEnd to Interface (bytes 8 to 72). The
// receiver is the random secret of the checksum.
func (s seal) ofHalf(k key, h half) uint64 { return s.of(k, binaryOf(h)[8:72]) }

// Indexes of the counters, as in node.c: the fast path's packets in each direction, then the slow path's.
const (
	outOfPods = iota
	intoPods
	slowOutOfPods
	slowIntoPods
)

// Count is a number of packets and their bytes. A GSO packet counts as its segments; bytes count from the IP header on.
type Count struct{ Packets, Bytes uint64 }

// count sums one element of a per-CPU array of counters.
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
