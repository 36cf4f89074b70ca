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

// RoutedRelay is the relay of routed VIPs. The network may deliver their packets to any gateway at any time, so this
// relay is always up, and stays when the process ends. Whenever this host does not have the VIP, it forwards a packet
// over the segment, the VXLAN network between the gateways. The kernel finds the holder there by ARP or NDP. The relay does
// no NAT.
type RoutedRelay struct {
	host  *layer2.Host
	stale atomic.Bool // the table may differ from applied

	mu       sync.Mutex
	nft      *nft.TableReconciler
	applied  Layout
	compared time.Time // when the table was last compared with the kernel
	// The elements of the sets that change between two layouts.
	leaving map[netip.Addr]time.Time // when each expires
	settled map[netip.Addr]bool      // see Settle
}

// RoutedRelayName is the name of a RoutedRelay's table.
const RoutedRelayName = "sally_routed"

var routedRelayTable = wire.Table{Family: wire.Netdev, Name: RoutedRelayName}

// NewRoutedRelay returns a RoutedRelay. It changes nothing in the kernel.
func NewRoutedRelay(h *layer2.Host) (*RoutedRelay, error) {
	s := &RoutedRelay{host: h, leaving: map[netip.Addr]time.Time{}, settled: map[netip.Addr]bool{}}
	return s, h.InNamespace(func() (err error) {
		if s.nft, err = nft.NewTableReconciler(); err == nil {
			s.nft.Own()
		}
		return err
	})
}

// Stop closes the socket and leaves the rules in the kernel.
func (s *RoutedRelay) Stop() error { return s.nft.Close() }

// Remove removes the rules that an earlier process left. It is no error if there are none.
func (s *RoutedRelay) Remove() error { return s.nft.Remove(routedRelayTable) }

// Pending returns how the kernel differs from the last layout.
func (s *RoutedRelay) Pending() []netfilter.Pending {
	s.mu.Lock()
	defer s.mu.Unlock()
	found := s.nft.Pending()
	for _, family := range []string{"ipv4", "ipv6"} {
		name := "net/" + family + "/neigh/" + s.applied.Device + "/unres_qlen_bytes"
		if size, err := sysctl.Int(name); err == nil && size != handoverQueueBytes {
			found = append(found, netfilter.Pending{Object: "sysctl " + name, Text: fmt.Sprintf("is %d instead of %d", size, handoverQueueBytes)})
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
	if s.stale.Swap(false) || time.Since(s.compared) >= time.Duration(len(l.Nodes))*compareLaterPerNode || !reflect.DeepEqual(l, s.applied) {
		if err := s.syncTable(l); err != nil {
			s.stale.Store(true)
			return err
		}
	}
	// A kernel without IPv6 has no such queue.
	_ = setQueue(s.host, layer2.IPv6, l.Segment, handoverQueueBytes)
	return setQueue(s.host, layer2.IPv4, l.Segment, handoverQueueBytes)
}

// compareLaterPerNode is the interval, per node, between comparisons of an unchanged layout with the kernel. Each
// comparison reads every node's set element.
const compareLaterPerNode = 5 * time.Millisecond

// syncTable writes the table for the layout, with the current set elements, unless the kernel has it already.
func (s *RoutedRelay) syncTable(l Layout) error {
	var tx wire.Transaction
	l.buildTable(&tx)
	for addr, expires := range s.leaving {
		if left := time.Until(expires); left > time.Millisecond {
			tx.AddElements(routedRelayTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: left})
		}
	}
	for addr := range s.settled {
		tx.AddElements(routedRelayTable, settledOf(addr), wire.Element{Key: wire.Addr(addr)})
	}
	if _, err := s.nft.Keep(&tx); err != nil {
		return fmt.Errorf("install the relay (nft table %s; needs %s): %w", routedRelayTable, l.needs(), err)
	}
	s.applied = l
	s.compared = time.Now()
	return nil
}

// leavingFor outlasts the removal of an address. It is short, so that a later claim needs no transaction.
const leavingFor = 2 * time.Second

// StartRelaying starts relaying an address's packets just before the address is removed. Otherwise a packet that arrived before
// the removal and was routed after it would be lost.
func (s *RoutedRelay) StartRelaying(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.nft.SetElement(routedRelayTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: leavingFor}, true)
	s.leaving[addr] = time.Now().Add(leavingFor)
	return err
}

// StopRelaying undoes StartRelaying. Call it before the address is added again.
func (s *RoutedRelay) StopRelaying(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().Before(s.leaving[addr]) {
		if err := s.nft.SetElement(routedRelayTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr)}, false); err != nil {
			return err
		}
	}
	delete(s.leaving, addr)
	return nil
}

// Settle stops copying a cloud VIP's outgoing packets to the other gateways if settled is true, and restarts it otherwise.
// source is the address that this host SNATs to.
func (s *RoutedRelay) Settle(source netip.Addr, settled bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled[source] = true
	if !settled {
		delete(s.settled, source)
	}
	return s.nft.SetElement(routedRelayTable, settledOf(source), wire.Element{Key: wire.Addr(source)}, settled)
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
