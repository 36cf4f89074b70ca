package fence

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip/layer2"
)

// guardNeeds is what the kernel must have for the hook that sees every frame that leaves by a device.
const guardNeeds = "Linux 5.16 with CONFIG_NF_TABLES_NETDEV and CONFIG_NETFILTER_EGRESS"

// Guard makes the fence also stop announcements, at the egress of the interface. They come from a packet socket and so
// pass none of the ARP hooks: a process that is stopped between checking its lease and sending would announce when it
// resumes, however late.
//
// Call Guard again when the interface was recreated, which removes its chain. On a kernel without the hook it returns
// an error, and the rest of the fence still works.
func (f *Fence) Guard(_ context.Context, iface string) error {
	if iface == "lo" {
		return nil // nobody hears what is announced there
	}
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	addrs, rungs := layer2.IPv4.Of(f.addrs), f.rungs
	f.mu.Unlock()
	if rungs == nil {
		return fmt.Errorf("guard %s: the fence is not installed", iface)
	}
	if len(addrs) == 0 {
		return nil // IPv6 announcements go through the fence's ordinary chains
	}
	var tx wire.Transaction
	guards := f.addGuards(&tx, f.guards, addrs, rungs, iface)
	if err := f.nft.Commit(&tx); err != nil {
		return fmt.Errorf("guard the announcements on %s (nft table netdev %s; needs %s): %w", iface, TableName, guardNeeds, err)
	}
	f.guards = guards
	f.mu.Lock()
	clear(f.sureUntil) // the guard may be new, and closed
	f.mu.Unlock()
	return nil
}

// addGuards adds a chain for each interface, and creates the table if there are no chains yet. It returns the chains
// that the table has after the transaction, by interface.
func (f *Fence) addGuards(tx *wire.Transaction, have map[string]string, addrs []netip.Addr, rungs []time.Duration, ifaces ...string) map[string]string {
	t, egress := guardTable, wire.Filter(unix.NF_NETDEV_EGRESS, -10)
	guards := maps.Clone(have)
	if len(guards) == 0 {
		guards = map[string]string{"lo": "renew"}
		t.replace(tx, len(addrs), f.withoutSpared(addrs), rungs)
		tx.AddChain(t.Table, "renew", egress.On("lo"))
		t.rule(tx, "renew", t.toLadder())
	}
	for _, iface := range ifaces {
		if guards[iface] == "" {
			guards[iface] = "out" + strconv.Itoa(len(guards)-1) // an interface's name may not be a valid chain name
		}
		tx.AddChain(t.Table, guards[iface], egress.On(iface))
		tx.FlushChain(t.Table, guards[iface])
		t.rule(tx, guards[iface], t.unheld(t.addr), drop)
	}
	return guards
}

// fenceARP adds the tables that silence ARP. That is the table of family arp if the kernel has that family. Otherwise
// the guard does the work, on every interface: Linux answers for an address wherever it is asked.
func (f *Fence) fenceARP(tx *wire.Transaction, addrs []netip.Addr, rungs []time.Duration) (guards map[string]string, err error) {
	if f.hasARPFamily() {
		arpTable.replace(tx, len(addrs), f.withoutSpared(addrs), rungs)
		arpTable.silenceARP(tx)
		return nil, f.nft.DeleteTable(guardTable.Table) // its rung numbers may stand for other durations
	}
	var probe wire.Transaction
	f.addGuards(&probe, nil, addrs, rungs[:1])
	if err := f.nft.Check(&probe); err != nil {
		return nil, fmt.Errorf("the kernel cannot filter ARP: it needs CONFIG_NF_TABLES_ARP, or %s: %w", guardNeeds, err)
	}
	speakers, err := f.host.ARPSpeakers()
	return f.addGuards(tx, nil, addrs, rungs, slices.Sorted(maps.Values(speakers))...), err
}

func (f *Fence) probeARPFamily() bool {
	var probe wire.Transaction
	probe.EnsureTable(arpTable.Table)
	probe.AddChain(arpTable.Table, "probe", wire.Filter(arpOut, 0))
	return !wire.Unsupported(f.nft.Check(&probe))
}

// Follow guards each new interface if the guard alone silences ARP. It returns when ctx is done, or at once if the
// kernel has the family arp.
func (f *Fence) Follow(ctx context.Context, log *slog.Logger) error {
	if f.hasARPFamily() {
		return nil
	}
	var guarded map[int]string
	f.host.WatchLinks(ctx, func() {
		speakers, err := f.host.ARPSpeakers()
		for index, iface := range speakers {
			if guarded[index] == iface {
				continue
			}
			if failure := f.Guard(ctx, iface); failure != nil {
				err = failure
				delete(speakers, index) // the next change tries again
			}
		}
		if guarded = speakers; err != nil {
			log.Warn("cannot fence ARP on a new interface: it may answer for a VIP whose lease has expired", "error", err)
		}
	})
	return nil
}
