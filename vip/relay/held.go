package relay

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/layer2"
)

// A RoutedRelay must know whether this host has a VIP, also after the gateway has died. It asks the routing table, for which a
// table of family netdev needs CONFIG_NFT_FIB_NETDEV. Talos lacks that option. There the rules look the VIP up in the set "held"
// instead, whose elements expire with the lease.
//
// As in package fence, a packet through lo renews an element, because a transaction can wait for other software's. The rule is at
// the egress hook (Linux 5.16), which runs within the system call: a backlog could lose the renewals, and a holder would then
// relay its own packets. No invariant depends on this set. An element that lasts too long only delays the relay.

// renewProtocol is set aside for experiments (RFC 3692).
const renewProtocol = 254

// heldTimeouts are the timeouts that a renewal can ask for, in ascending order. A rule's timeout is a constant, so each has its
// own rule, which the renewal's TTL selects. The first is one jiffy at least, and the last exceeds every lease.
var heldTimeouts = func() (all []time.Duration) {
	for d := 10 * time.Millisecond; d < 10*time.Second; d += (d / 8).Truncate(time.Millisecond) {
		all = append(all, d)
	}
	return all
}()

func heldSetOf(ip wire.Family) wire.Set {
	set := setOf("held", ip)
	set.Dynamic = true
	set.Expires = true
	return set
}

// lacksFIB reports whether the kernel refuses a route lookup in a table of family netdev.
var lacksFIB = sync.OnceValue(func() bool {
	c, err := wire.Open()
	if err != nil {
		return false // the relay's own table reports it
	}
	defer c.Close()
	var tx wire.Transaction
	trial := wire.Table{Family: wire.Netdev, Name: "sally_try"}
	tx.EnsureTable(trial)
	tx.AddChain(trial, "trial", splitHook)
	tx.AddRule(trial, "trial", "", wire.DstNotLocal)
	return wire.Unsupported(c.Check(&tx))
})

// lacksDst matches the packets to the VIP while this host does not have it.
func (l Layout) lacksDst(v Routed) wire.Statement {
	if l.usesHeldSet {
		return wire.All(wire.EtherTypeIs(v.ip()), heldSetOf(v.ip()).Lacks(v.ip().Dst()))
	}
	return wire.DstNotLocal
}

// lacks matches all packets of the VIP's family while this host does not have the VIP.
func (l Layout) lacks(v Routed) wire.Statement {
	if l.usesHeldSet {
		return heldSetOf(v.ip()).Lacks(v.ip().Dst().Constant(v.Addr))
	}
	return wire.AddrNotLocal(v.Addr)
}

// addHeldSets adds the set of each family, and the rules that renew its elements.
func (r rules) addHeldSets() {
	out := r.chain("loopback-out", wire.Filter(unix.NF_NETDEV_EGRESS, 0).On("lo"))
	for _, ip := range []wire.Family{wire.IPv4, wire.IPv6} {
		protocol, ttl := wire.Network(9, 1), wire.Network(8, 1)
		if ip == wire.IPv6 {
			protocol, ttl = wire.Network(6, 1), wire.Network(7, 1)
		}
		r.AddSet(routedRelayTable, heldSetOf(ip))
		renew := r.chain("renew-"+ip.String(), wire.Hook{})
		r.add(out, wire.EtherTypeIs(ip), protocol.Is(wire.Byte(renewProtocol)), wire.Goto(renew))
		for i, timeout := range heldTimeouts {
			r.add(renew, wire.EtherTypeIs(ip), ttl.Is(wire.Byte(uint8(i))), heldSetOf(ip).Update(ip.Dst(), timeout), wire.Drop)
		}
	}
}

// renewalFrame returns the frame that keeps an address in its set for the longest timeout that is at most d, or for the shortest.
func renewalFrame(addr netip.Addr, d time.Duration) []byte {
	longer, _ := slices.BinarySearch(heldTimeouts, d+1)
	ttl := byte(max(0, longer-1))
	macs := make([]byte, 12)
	if addr.Is4() {
		header := []byte{0x45, 0, 0, 20, 8: ttl, 9: renewProtocol, 12: 127, 15: 1}
		return slices.Concat(macs, []byte(wire.Big16(unix.ETH_P_IP)), header, addr.AsSlice())
	}
	header := []byte{0x60, 6: renewProtocol, 7: ttl, 23: 1}
	return slices.Concat(macs, []byte(wire.Big16(unix.ETH_P_IPV6)), header, addr.AsSlice())
}

// heldAddrs keeps an address in its set while this host has both the address and its lease. A nil *heldAddrs does nothing. It has
// its own lock, so that no renewal waits for a transaction.
type heldAddrs struct {
	host *layer2.Host

	mu       priority.Mutex
	claimed  map[netip.Addr]bool
	leaseEnd map[netip.Addr]time.Duration // in CLOCK_BOOTTIME
}

func newHeldAddrs(h *layer2.Host) *heldAddrs {
	return &heldAddrs{host: h, claimed: map[netip.Addr]bool{}, leaseEnd: map[netip.Addr]time.Duration{}}
}

func (h *heldAddrs) setLeaseEnd(addr netip.Addr, end time.Duration) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.leaseEnd[addr] = end
	if h.claimed[addr] {
		h.renew(addr, end-boottime.Now())
	}
}

func (h *heldAddrs) setClaimed(addr netip.Addr, claimed bool) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case claimed:
		h.renew(addr, h.leaseEnd[addr]-boottime.Now())
	case h.claimed[addr]:
		h.renew(addr, 0)
	}
	h.claimed[addr] = claimed
}

// renew ignores the error: the rule drops the frame, and without the table nothing is relayed.
func (h *heldAddrs) renew(addr netip.Addr, d time.Duration) {
	const lo = 1
	_ = h.host.Send(lo, renewalFrame(addr, d))
}

// addElements adds the held addresses to a transaction that recreates the table.
func (h *heldAddrs) addElements(tx *wire.Transaction) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	for addr, claimed := range h.claimed {
		if left := h.leaseEnd[addr] - boottime.Now(); claimed && left >= heldTimeouts[0] {
			tx.AddElements(routedRelayTable, heldSetOf(wire.IP(inet.FamilyOf(addr))), wire.Element{Key: wire.Addr(addr), Timeout: left})
		}
	}
}
