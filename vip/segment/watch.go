package segment

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Watch follows the segment: the VXLAN network that joins gateways without a common layer 2 network. It calls changed when the
// kernel may have lost a part of it, such as an address or an FDB entry. The next Apply restores that part. Watch returns when
// ctx is done.
func (s *Segment) Watch(ctx context.Context, h *layer2.Host, log *slog.Logger, changed func()) error {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	watchers.Go(func() {
		// These are changes of interfaces, removals of addresses and FDB entries, and changes of interfaces' settings.
		for range h.Changes(ctx, layer2.Links|layer2.Removals|layer2.LinkLosses|layer2.Settings) {
			s.stale.Store(true) // make the next Apply compare the addresses and FDB entries
			changed()
		}
	})
	watchers.Go(func() {
		for range h.Changes(ctx, layer2.Links|layer2.DefaultRoutes) {
			// Make the next Apply look again for the interfaces that carry the segment's packets.
			s.underlays.scanIsCurrent.Store(false)
		}
	})
	return s.nft.Watch(ctx, log, func(string) {
		s.guardStale.Store(true) // the same for the nftables rules that guard the segment's UDP port
		changed()
	})
}

// Pending returns how the kernel differs from the last Apply: in the nftables tables, and in the device with its addresses and
// FDB entries.
func (s *Segment) Pending() (tables []netfilter.Pending, device []string) {
	tables = s.nft.Pending()
	s.mu.Lock()
	defer s.mu.Unlock()
	note := func(format string, args ...any) {
		device = append(device, "device "+s.name()+" "+fmt.Sprintf(format, args...))
	}
	link, err := s.links.LinkByName(s.name())
	if err != nil || link.Attrs().Flags&net.FlagUp == 0 {
		note("is missing or down")
		return tables, device
	}
	for _, f := range s.faults(link) { // the settings of the device that are wrong
		note("%s", f.text)
	}
	addrs, _ := s.missingAddresses(link) // Apply reports a failure to read
	for _, p := range addrs {
		note("lacks the address %s", p)
	}
	have, err := s.entries(link.Attrs().Index) // FDB entries
	wanted := s.wantedEntries(s.members)
	for _, e := range have {
		delete(wanted, e)
	}
	for e := range wanted {
		if err == nil {
			note("lacks the FDB entry %s to %s", net.HardwareAddr(e.mac), e.to)
		}
	}
	slices.Sort(device)
	return tables, device
}
