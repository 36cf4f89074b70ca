package conntrack

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// A "walk" is one netlink dump of the conntrack table. This file keeps a walk from blocking a CPU for long.
//
// The kernel does not give up the CPU until it has filled one receive buffer (ctnetlink_dump_table). Entries that it skips fill
// nothing: those of other network namespaces, and those that the walk's filter rejects. Skipping 250,000 entries takes as long as
// the election's lease, and so could cause a failover. So a walk reads into a small buffer, and must return entries from all
// parts of the table. There are two kinds of walk:
//
//   - A "plain" walk has no filter. Usually this namespace's own entries fill its buffers often enough.
//   - A filtered walk is used if the own entries are too few for that, or too many to read. It first inserts "milestones",
//     temporary dummy entries that match its filter. The table's hash spreads them evenly, so they fill a buffer at regular
//     intervals.

// smallBuffer is the least that the kernel fills (NLMSG_GOODSIZE). 4 KiB hold about 20 entries.
var smallBuffer = min(os.Getpagesize(), 8<<10)

const (
	// manyEntries is the size from which a table counts as large. The kernel needs 3 ms to skip that many entries, and 25 ms to
	// return them.
	manyEntries = 10_000
	// A walk is "dense" if it returns so many real entries that even a large buffer fills soon. It then uses one, which saves a
	// third of the CPU time. The threshold is denseFactor real entries for each milestone:
	//   - A plain walk has no milestones. It compares the own entries with the milestones that a filtered walk would insert.
	//   - A filtered walk counts the real entries that arrive with its first densitySample milestones.
	denseFactor   = 16
	densitySample = 16
	// Milestones are inserted only if the table has room for spareFactor times as many. In a full table, a new entry evicts
	// another.
	spareFactor = 8
	// The own entries can split a plain walk in place of milestones if they are at least splitFactor times as many.
	splitFactor = 2
	// Skipping an entry is much cheaper than returning it (see manyEntries). So further filtered walks may skip up to
	// skipsPerEntry entries for each one that a plain walk would return.
	skipsPerEntry = 4
)

// tableUsage describes how full the host's conntrack table is.
type tableUsage struct {
	ownEntries, free int // entries of this network namespace, and how many more nf_conntrack_max allows
	all              int // entries of all namespaces
	// realTime means that the process runs at real-time priority. Even the walk through an empty table, which takes up to 9 ms,
	// must then be split.
	realTime bool
}

// readTableUsage reads the table's size from /proc and /sys. An unreadable number counts as zero, which leads to a walk without
// filter and milestones.
func readTableUsage() tableUsage {
	ownEntries, _ := sysctl.Int("net/netfilter/nf_conntrack_count")
	most, _ := sysctl.Int("net/netfilter/nf_conntrack_max")
	var allocated int // only the allocator counts across namespaces
	if text, err := os.ReadFile("/sys/kernel/slab/nf_conntrack/objects"); err == nil {
		_, _ = fmt.Sscan(string(text), &allocated)
	}
	return tableUsage{
		ownEntries: ownEntries, free: most - ownEntries, all: max(ownEntries, allocated), realTime: priority.InRealTime(),
	}
}

// walks plans how to read the entries that f selects. f.Sources must be sorted. The result is one walk or several, and no entry
// is in two of them. Without room in the table for milestones, it is one plain walk.
func (c tableUsage) walks(f Filter) []walk {
	milestoneCount := min(128+c.all/512, 4096) // enough to fill a buffer about every 3 ms
	plain := []walk{{dense: c.ownEntries >= denseFactor*milestoneCount}}
	filtered := walk{mark: f.Mark, zone: f.Zone, milestones: milestoneCount}
	mustBeSplit := c.all >= manyEntries || c.realTime // the walk would block the CPU for too long
	switch {
	case c.free < spareFactor*milestoneCount:
		return plain
	case mustBeSplit && c.ownEntries < splitFactor*milestoneCount:
		return []walk{filtered}
	case c.ownEntries < manyEntries: // few enough to read them all
		return plain
	}
	// There are many own entries, so let the kernel filter. It can do that for one IPv4 source in a walk. All IPv6 sources share
	// one walk of their family.
	var bySource []walk
	for _, source := range f.Sources {
		w := filtered
		if w.family = (Tuple{Src: source}).family(); source.Is4() {
			w.source = source
		}
		bySource = append(bySource, w)
	}
	bySource = slices.Compact(bySource)
	switch {
	// Each walk after the first skips through the whole table again. Use several only if that is cheaper than one plain walk,
	// which returns all own entries.
	case len(bySource) > 0 && (len(bySource)-1)*c.all <= skipsPerEntry*c.ownEntries:
		return bySource
	// Otherwise filter by the mark or the zone alone, if f has one.
	case f.Mark.Mask != 0 || f.Zone != 0:
		return []walk{filtered}
	}
	return plain
}

// A milestone is an unanswered ping to the loopback address, with an ICMP code that no ping has. The sample configurations
// of conntrackd replicate neither that protocol nor that address.
const (
	milestoneCode = 83
	// milestoneLasts is when the kernel removes the milestones of a process that was killed.
	milestoneLasts = 30 * time.Second
	// Milestones come and go in bursts that fit into the socket buffer of other software that listens to events.
	milestoneBurst = 64
	burstPause     = time.Millisecond
)

func (e *Entry) isMilestone() bool {
	return e.Original.ICMPCode == milestoneCode && e.Original.Dst.IsLoopback()
}

// placeMilestones inserts the walk's milestones, and returns a function that deletes them. It ignores errors, because a walk
// without milestones has the same result.
func (w walk) placeMilestones() (remove func()) {
	table, err := NewWriter()
	if err != nil {
		return func() {}
	}
	t := Tuple{Dst: netip.AddrFrom4([4]byte{127, 0, 0, 1}), Protocol: unix.IPPROTO_ICMP, ICMPType: 8}
	if w.family == unix.AF_INET6 {
		t = Tuple{Dst: netip.IPv6Loopback(), Protocol: unix.IPPROTO_ICMPV6, ICMPType: 128}
	}
	t.Src = cmp.Or(w.source, t.Dst)
	t.ICMPCode = milestoneCode
	t.ICMPID = uint16(rand.Uint32()) // another process may have milestones too
	all := make([]Entry, w.milestones)
	for i := range all {
		t.ICMPID++
		all[i] = Entry{Original: t, Reply: t.Inverse(), Zone: w.zone, Mark: w.mark.Value, Timeout: milestoneLasts}
	}
	// This is how much longer the bursts may wait, in total, for other software that lags in reading the events.
	patience := maxListenerWait
	inBursts := func(write func([]Entry) error) {
		for burst := range slices.Chunk(all, milestoneBurst) {
			patience = awaitListeners(patience)
			_ = write(burst)
			time.Sleep(burstPause)
		}
	}
	inBursts(table.Add)
	return func() {
		inBursts(table.Delete)
		table.Close()
	}
}
