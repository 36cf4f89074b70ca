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

// Standing is the relay of routed VIPs. The network may deliver their packets to any gateway at any time, so this relay
// is always up, and stays when the process ends. It forwards a packet over the segment whenever this host does not have
// the VIP, and the kernel finds the holder there by ARP or NDP. Nothing is translated.
type Standing struct {
	host  *layer2.Host
	stale atomic.Bool // the table may differ from applied

	mu       sync.Mutex
	nft      *nft.Keeper
	applied  Layout
	compared time.Time
	// The elements of the sets that change between two layouts.
	leaving map[netip.Addr]time.Time // when each expires
	settled map[netip.Addr]bool
}

// StandingName is the name of a Standing's table.
const StandingName = "sally_routed"

var standingTable = wire.Table{Family: wire.Netdev, Name: StandingName}

// NewStanding returns a Standing. It changes nothing in the kernel.
func NewStanding(h *layer2.Host) (*Standing, error) {
	s := &Standing{host: h, leaving: map[netip.Addr]time.Time{}, settled: map[netip.Addr]bool{}}
	return s, h.Inside(func() (err error) {
		if s.nft, err = nft.NewKeeper(); err == nil {
			s.nft.Own()
		}
		return err
	})
}

// Stop closes the socket and leaves the rules in the kernel.
func (s *Standing) Stop() error { return s.nft.Close() }

// Remove removes the rules that an earlier process left. It is no error if there are none.
func (s *Standing) Remove() error { return s.nft.Remove(standingTable) }

// Pending returns how the kernel differs from the last layout.
func (s *Standing) Pending() []netfilter.Pending {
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
func (s *Standing) Watch(ctx context.Context, log *slog.Logger, changed func()) error {
	return s.nft.Watch(ctx, log, func(string) {
		s.stale.Store(true)
		changed()
	})
}

// Apply makes the kernel's rules equal to the layout, in one transaction.
func (s *Standing) Apply(l Layout) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stale.Swap(false) || time.Since(s.compared) >= time.Duration(len(l.Nodes))*compareLaterPerNode || !reflect.DeepEqual(l, s.applied) {
		if err := s.keep(l); err != nil {
			s.stale.Store(true)
			return err
		}
	}
	// A kernel without IPv6 has no such queue.
	_ = setQueue(s.host, layer2.IPv6, l.Segment, handoverQueueBytes)
	return setQueue(s.host, layer2.IPv4, l.Segment, handoverQueueBytes)
}

// compareLaterPerNode spaces the comparisons of an unchanged layout with the kernel, which read every node's element.
const compareLaterPerNode = 5 * time.Millisecond

func (s *Standing) keep(l Layout) error {
	var tx wire.Transaction
	l.fill(&tx)
	for addr, expires := range s.leaving {
		if left := time.Until(expires); left > time.Millisecond {
			tx.AddElements(standingTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: left})
		}
	}
	for addr := range s.settled {
		tx.AddElements(standingTable, settledOf(addr), wire.Element{Key: wire.Addr(addr)})
	}
	if _, err := s.nft.Keep(&tx); err != nil {
		return fmt.Errorf("install the relay (nft table %s; needs %s): %w", standingTable, l.needs(), err)
	}
	s.applied = l
	s.compared = time.Now()
	return nil
}

// takeFor outlasts the removal of an address. It is short, so that a later claim needs no transaction.
const takeFor = 2 * time.Second

// Take starts relaying an address's packets just before the address is removed. Otherwise a packet that arrived before
// the removal and was routed after it would be lost.
func (s *Standing) Take(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := s.nft.SetElement(standingTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: takeFor}, true)
	s.leaving[addr] = time.Now().Add(takeFor)
	return err
}

// Leave undoes Take. Call it before the address is added again.
func (s *Standing) Leave(addr netip.Addr) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Now().Before(s.leaving[addr]) {
		if err := s.nft.SetElement(standingTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr)}, false); err != nil {
			return err
		}
	}
	delete(s.leaving, addr)
	return nil
}

// Settle ends or restarts the copies of the packets that leave from a VIP's source address.
func (s *Standing) Settle(source netip.Addr, settled bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settled[source] = true
	if !settled {
		delete(s.settled, source)
	}
	return s.nft.SetElement(standingTable, settledOf(source), wire.Element{Key: wire.Addr(source)}, settled)
}

// Counts are the packets of one VIP that have taken a detour.
type Counts struct {
	Sent     uint64 // that this gateway relayed to the holder
	Received uint64 // that other gateways relayed to this one while it had the VIP
	Outbound uint64 // copies of the holder's packets that this gateway sent to partners
}

// Counts returns the counts of all VIPs.
func (s *Standing) Counts() (map[netip.Addr]Counts, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counters, err := s.nft.Counters(standingTable)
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
	counters, err := c.Counters(standingTable)
	if err != nil {
		return nil, fmt.Errorf("read the counters of the relay: %w", err)
	}
	all := map[netip.Addr]uint64{}
	for _, addr := range vips {
		all[addr] = counters[Routed{VIP: vip.VIP{Addr: addr}}.name(sent)].Packets
	}
	return all, nil
}
