package relay

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"reflect"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// RoutedRelay forwards to the holder the packets of routed VIPs, which move by BGP or a cloud's API. The network may deliver
// their packets to any gateway at any time, so this relay is always up, and stays when the process ends. Whenever this host
// does not have the VIP, it forwards a packet over the segment, the VXLAN network between the gateways. The kernel finds the
// holder there by ARP or NDP. The relay does no NAT.
type RoutedRelay struct {
	host  *layer2.Host
	stale atomic.Bool // the table may differ from applied
	held  *heldAddrs  // nil if the rules can look up routes

	mu       sync.Mutex
	nft      *nft.TableReconciler
	applied  Layout    // the VIPs, nodes and interfaces that the table was last written for
	compared time.Time // when the table was last compared with the kernel
	// leaving and settled are copies of two nftables sets, whose elements change between calls of Apply. syncTable needs them to
	// rebuild the table.
	leaving map[netip.Addr]time.Time // the addresses that this host is giving up (StartRelaying), each with its expiry
	settled map[netip.Addr]bool      // the SNAT addresses of the cloud VIPs that the cloud delivers here (SetSettled)
}

// RoutedRelayName is the name of a RoutedRelay's table.
const RoutedRelayName = "sally_routed"

var routedRelayTable = wire.Table{Family: wire.Netdev, Name: RoutedRelayName}

// NewRoutedRelay returns a RoutedRelay. It changes nothing in the kernel.
func NewRoutedRelay(h *layer2.Host) (*RoutedRelay, error) {
	s := &RoutedRelay{host: h, leaving: map[netip.Addr]time.Time{}, settled: map[netip.Addr]bool{}}
	return s, h.InNamespace(func() (err error) {
		if lacksFIB() {
			s.held = newHeldAddrs(h)
		}
		if s.nft, err = nft.NewTableReconciler(); err == nil {
			s.nft.Own() // keeps other software from changing the table
		}
		return err
	})
}

// Stop closes the socket and leaves the rules in the kernel.
func (s *RoutedRelay) Stop() error { return s.nft.Close() }

// Remove removes the rules that an earlier process left. It is no error if there are none.
func (s *RoutedRelay) Remove() error { return s.nft.Remove(routedRelayTable) }

// Pending returns how the kernel differs from the last Layout that was applied, and from the wanted size of the neighbour
// queue.
func (s *RoutedRelay) Pending() []netfilter.Pending {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.nft.Pending()
	for _, family := range []string{"ipv4", "ipv6"} {
		name := "net/" + family + "/neigh/" + s.applied.Device + "/unres_qlen_bytes"
		if size, err := sysctl.Int(name); err == nil && size != handoverQueueBytes {
			text := fmt.Sprintf("is %d instead of %d", size, handoverQueueBytes)
			found = append(found, netfilter.Pending{Object: "sysctl " + name, Text: text})
		}
	}
	return found
}

// Watch calls changed when other software has changed the rules. It returns when ctx is done.
func (s *RoutedRelay) Watch(ctx context.Context, log *slog.Logger, changed func()) error {
	return s.nft.Watch(ctx, log, func(string) {
		s.stale.Store(true)
		changed()
	})
}

// Apply makes the kernel's rules equal to the layout, in one transaction.
func (s *RoutedRelay) Apply(l Layout) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	l.usesHeldSet = s.held != nil
	// Write the table if it may have been changed, if the periodic comparison is due, or if the layout is new.
	compareEvery := time.Duration(len(l.Nodes)) * compareIntervalPerNode
	if s.stale.Swap(false) || time.Since(s.compared) >= compareEvery || !reflect.DeepEqual(l, s.applied) {
		if err := s.syncTable(l); err != nil {
			s.stale.Store(true)
			return err
		}
	}
	// Enlarge the segment's neighbour queues, in which relayed packets wait until a new holder answers ARP or NDP. The error
	// for IPv6 is ignored, because a kernel without IPv6 has no such queue.
	_ = setQueue(s.host, layer2.IPv6, l.SegmentIndex, handoverQueueBytes)
	return setQueue(s.host, layer2.IPv4, l.SegmentIndex, handoverQueueBytes)
}

// compareIntervalPerNode, times the number of nodes, is how often Apply compares an unchanged Layout with the kernel. The
// interval grows with the cluster, because each comparison reads a set element for every node.
const compareIntervalPerNode = 5 * time.Millisecond

// syncTable writes the table for the layout, with the current set elements, unless the kernel has it already.
func (s *RoutedRelay) syncTable(l Layout) error {
	var tx wire.Transaction
	l.buildTable(&tx)
	for addr, expires := range s.leaving {
		if left := time.Until(expires); left > time.Millisecond {
			tx.AddElements(routedRelayTable, leavingSetOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: left})
		}
	}
	s.held.addElements(&tx)
	for addr := range s.settled {
		tx.AddElements(routedRelayTable, settledSetOf(addr), wire.Element{Key: wire.Addr(addr)})
	}
	if _, err := s.nft.Keep(&tx); err != nil { // Keep commits only what differs from the kernel
		return fmt.Errorf("install the relay (nft table %s; needs %s): %w", routedRelayTable, l.kernelRequirements(), err)
	}
	s.applied = l
	s.compared = time.Now()
	return nil
}

// leavingFor is how long StartRelaying keeps an address in the nftables set. That is long enough for the address to be removed
// from the host, after which its packets are relayed anyway. It is also short: by the time the VIP returns, the set element has
// usually expired, so that StopRelaying need not delete it.
const leavingFor = 2 * time.Second

// StartRelaying starts relaying an address's packets just before the address is removed. Otherwise a packet that arrived before
// the removal and was routed after it would be lost.
func (s *RoutedRelay) StartRelaying(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The last argument of SetElement says whether to add the element (true) or to delete it.
	err := s.nft.SetElement(routedRelayTable, leavingSetOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: leavingFor}, true)
	s.leaving[addr] = time.Now().Add(leavingFor)
	s.held.setClaimed(addr, false)
	return err
}

// StopRelaying undoes StartRelaying. Call it before the address is added again.
func (s *RoutedRelay) StopRelaying(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().Before(s.leaving[addr]) {
		if err := s.nft.SetElement(routedRelayTable, leavingSetOf(addr), wire.Element{Key: wire.Addr(addr)}, false); err != nil {
			return err
		}
	}
	delete(s.leaving, addr)
	s.held.setClaimed(addr, true)
	return nil
}

// SetLeaseEnd takes the instant of CLOCK_BOOTTIME at which this host's lease for an address ends. It does not wait.
func (s *RoutedRelay) SetLeaseEnd(addr netip.Addr, end time.Duration) { s.held.setLeaseEnd(addr, end) }

// SetSettled records whether a VIP is "settled": the cloud has moved it to this host, its holder. Until then, the cloud accepts
// the VIP's outgoing packets only from the gateway that it still assigns the VIP to. So the holder copies those packets to all
// other gateways while the VIP is not settled. source is the address that this host SNATs to.
func (s *RoutedRelay) SetSettled(source netip.Addr, settled bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled[source] = true
	if !settled {
		delete(s.settled, source)
	}
	return s.nft.SetElement(routedRelayTable, settledSetOf(source), wire.Element{Key: wire.Addr(source)}, settled)
}

// Counts are the numbers of relayed packets of one VIP.
type Counts struct {
	Sent     uint64 // that this gateway relayed to the holder
	Received uint64 // that other gateways relayed to this one while it had the VIP
	Outbound uint64 // copies of the holder's packets that this gateway sent to partners
}

// Counts returns the counts of all VIPs.
func (s *RoutedRelay) Counts() (map[netip.Addr]Counts, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counters, err := s.nft.Counters(routedRelayTable)
	if err != nil {
		return nil, fmt.Errorf("read the counters of the relay: %w", err)
	}
	all := map[netip.Addr]Counts{}
	for _, v := range s.applied.VIPs {
		all[v.Addr] = Counts{counters[v.name(sent)].Packets, counters[v.name(received)].Packets, counters[v.name(outbound)].Packets}
	}
	return all, nil
}

// Sent returns Counts.Sent of these VIPs, whichever process has installed the relay.
func Sent(vips []netip.Addr) (map[netip.Addr]uint64, error) {
	c, err := wire.Open()
	if err != nil {
		return nil, err
	}
	defer c.Close()
	counters, err := c.Counters(routedRelayTable)
	if err != nil {
		return nil, fmt.Errorf("read the counters of the relay: %w", err)
	}
	all := map[netip.Addr]uint64{}
	for _, addr := range vips {
		all[addr] = counters[Routed{VIP: vip.VIP{Addr: addr}}.name(sent)].Packets
	}
	return all, nil
}
