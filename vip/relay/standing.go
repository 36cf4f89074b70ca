package relay

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Standing is the relay of routed VIPs. The network may deliver their packets to any gateway at any time, so this relay
// is always up, and stays when the process ends. It forwards a packet over the segment whenever this host does not have
// the VIP, and the kernel finds the holder there by ARP or NDP. Nothing is translated.
type Standing struct {
	host *layer2.Host

	mu      sync.Mutex
	nft     *wire.Conn
	applied Layout
	// The elements of the sets that change between two layouts.
	leaving, settled map[netip.Addr]bool
}

var standingTable = wire.Table{Family: wire.Netdev, Name: "sally_routed"}

// NewStanding returns a Standing. It changes nothing in the kernel.
func NewStanding(h *layer2.Host) (*Standing, error) {
	s := &Standing{host: h, leaving: map[netip.Addr]bool{}, settled: map[netip.Addr]bool{}}
	return s, h.Inside(func() (err error) {
		s.nft, err = wire.Open()
		return err
	})
}

// Stop closes the socket and leaves the rules in the kernel.
func (s *Standing) Stop() error { return s.nft.Close() }

// Remove removes the rules that an earlier process left. It is no error if there are none.
func (s *Standing) Remove() error { return s.nft.DeleteTable(standingTable) }

// Apply replaces the rules in one transaction, if the layout has changed or other software has removed them.
func (s *Standing) Apply(l Layout) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	counters, err := s.nft.Counters(standingTable)
	if err == nil && len(counters) > 0 && reflect.DeepEqual(l, s.applied) {
		return nil
	}
	var tx wire.Transaction
	l.fill(&tx, counters)
	for addr := range maps.Keys(s.leaving) {
		tx.AddElements(standingTable, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: leavingTimeout})
	}
	for addr := range maps.Keys(s.settled) {
		tx.AddElements(standingTable, settledOf(addr), wire.Element{Key: wire.Addr(addr)})
	}
	if err := s.nft.Commit(&tx); err != nil {
		return fmt.Errorf("install the relay (nft table %s; needs %s): %w", standingTable, l.needs(), err)
	}
	s.applied = l
	// A kernel without IPv6 has no such queue.
	_ = setQueue(s.host, layer2.IPv6, l.Segment, handoverQueueBytes)
	return setQueue(s.host, layer2.IPv4, l.Segment, handoverQueueBytes)
}

// Take starts relaying an address's packets just before the address is removed. Otherwise a packet that arrived before
// the removal and was routed after it would be lost.
func (s *Standing) Take(addr netip.Addr) error {
	return s.change(s.leaving, leavingOf(addr), wire.Element{Key: wire.Addr(addr), Timeout: leavingTimeout}, addr, true)
}

// Leave undoes Take. Call it before the address is added again.
func (s *Standing) Leave(addr netip.Addr) error {
	return s.change(s.leaving, leavingOf(addr), wire.Element{Key: wire.Addr(addr)}, addr, false)
}

// Settle ends or restarts the copies of the packets that leave from a VIP's source address.
func (s *Standing) Settle(source netip.Addr, settled bool) error {
	return s.change(s.settled, settledOf(source), wire.Element{Key: wire.Addr(source)}, source, settled)
}

func (s *Standing) change(have map[netip.Addr]bool, set wire.Set, e wire.Element, addr netip.Addr, present bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !present && !have[addr] {
		return nil
	}
	var tx wire.Transaction
	if present {
		tx.AddElements(standingTable, set, e)
	} else {
		tx.DeleteElements(standingTable, set, e)
	}
	// If the table is missing, the next Apply adds the element.
	if err := s.nft.Commit(&tx); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("change %s in set %s of the relay: %w", addr, set.Name, err)
	}
	if have[addr] = true; !present {
		delete(have, addr)
	}
	return nil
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
