package conntrack

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// A dump consists of one or more walks. A walk is one netlink dump request, for which the kernel goes through the hash table that
// all network namespaces share. An entry that the kernel skips costs a tenth of the CPU time of one that it returns.

// Mark selects the entries whose mark has Value under Mask. The zero Mark selects all.
type Mark struct{ Value, Mask uint32 }

// Filter selects the entries of a dump. A field that is zero selects all.
type Filter struct {
	Mark    Mark
	Zone    uint16
	Sources []netip.Addr // of the original direction
}

// Dump is Filter.Dump for all zones and sources.
func Dump(mark Mark, keep func(*Entry) bool) ([]Entry, error) { return Filter{Mark: mark}.Dump(keep) }

// Forget is Filter.Forget for all zones and sources.
func Forget(mark Mark, match func(*Entry) bool) (int, error) { return Filter{Mark: mark}.Forget(match) }

// Dump returns the selected entries for which keep returns true. The argument of keep is valid only during the call.
func (f Filter) Dump(keep func(*Entry) bool) ([]Entry, error) {
	return collect(f, func(e *Entry) (Entry, bool) {
		kept := keep(e)
		return *e, kept
	})
}

// Forget deletes the selected entries for which match returns true, and returns their number.
func (f Filter) Forget(match func(*Entry) bool) (int, error) {
	entries, err := f.Dump(match)
	if err != nil {
		return 0, err
	}
	return len(entries), deleteAll(entries)
}

func deleteAll(entries []Entry) error {
	if len(entries) == 0 {
		return nil
	}
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.Delete(entries)
}

// selects reports whether the filter matches an entry. f.Sources must be sorted.
func (f Filter) selects(e *Entry) bool {
	_, listed := slices.BinarySearchFunc(f.Sources, e.Original.Src, netip.Addr.Compare)
	inZone := f.Zone == 0 || e.Zone == f.Zone
	hasSource := listed || len(f.Sources) == 0
	return e.Mark&f.Mark.Mask == f.Mark.Value && inZone && hasSource
}

// chunkLen limits the slices that grow during a dump. Go cannot preempt the copying of a slice, and while the garbage
// collector waits for a long copy, heartbeats wait too.
const chunkLen = 1024

// collect is like Dump, but returns the values to which pick converts the entries.
func collect[T any](f Filter, pick func(*Entry) (T, bool)) ([]T, error) {
	var chunks [][]T
	var chunk []T
	if err := f.each(readTableUsage, func(e *Entry) {
		if picked, ok := pick(e); ok {
			chunk = append(chunk, picked)
		}
		if len(chunk) == chunkLen {
			chunks = append(chunks, chunk)
			chunk = make([]T, 0, chunkLen)
		}
	}); err != nil {
		return nil, fmt.Errorf("read the conntrack table: %w", err)
	}
	all := slices.Grow([]T(nil), len(chunks)*chunkLen+len(chunk))
	for _, full := range chunks {
		all = append(all, full...)
		runtime.Gosched() // this loop has no other preemption point
	}
	return append(all, chunk...), nil
}

// dumpMu serializes dumps. The kernel blocks a CPU during a walk, so two at once would block two CPUs.
var (
	dumpMu        sync.Mutex
	lastDumpEnded time.Time
)

// dumpRest is the minimum pause between two dumps. A failover of thirty VIPs needs sixty dumps in a row, which would keep
// heartbeats from the CPU for longer than a lease.
const dumpRest = 20 * time.Millisecond

// each calls see for the selected entries. measure returns the table's size, which decides what walks the dump needs.
func (f Filter) each(measure func() tableUsage, see func(*Entry)) error {
	f.Sources = slices.Compact(slices.SortedFunc(slices.Values(f.Sources), netip.Addr.Compare))
	dumpMu.Lock()
	defer dumpMu.Unlock()
	time.Sleep(dumpRest - max(0, time.Since(lastDumpEnded))) // after a test with a fake clock, that time can be negative
	defer func() { lastDumpEnded = time.Now() }()
	for _, w := range measure().walks(f) {
		if err := w.run(func(e *Entry) {
			if f.selects(e) {
				see(e)
			}
		}); err != nil {
			return err
		}
	}
	return nil
}

// walk says which entries the kernel is to return.
type walk struct {
	mark   Mark
	zone   uint16 // ignored before Linux 6.8
	family uint8
	// source is an IPv4 address, or zero. The kernel's comparison of IPv6 addresses is inverted in many releases
	// (ctnetlink_filter_match_tuple).
	source netip.Addr

	// The kernel blocks a CPU until it has filled the read buffer. So a walk that matches few entries reads into a small buffer,
	// and inserts milestones: temporary entries that match its filter and so fill that buffer sooner. See milestones.go.
	milestones int  // how many to insert
	dense      bool // it returns so many entries that a large buffer is soon full
}

// run sends the request and calls see for each entry. It reuses one buffer, so that a table of some hundred thousand entries
// leaves no garbage.
func (w walk) run(see func(*Entry)) error {
	sock, err := openSocket()
	if err != nil {
		return err
	}
	defer sock.Close()
	if !w.dense {
		sock.ReadSize = smallBuffer
	}
	if w.milestones > 0 {
		defer w.placeMilestones()()
	}
	var e Entry // one for all, because it escapes to the heap
	var milestones, others int
	return sock.Ask(w.request(), func(m []byte) (err error) {
		if e, err = parse(m); err != nil {
			return err
		}
		if e.isMilestone() {
			milestones++
			if milestones == densitySample && others >= denseFactor*densitySample {
				sock.ReadSize = 0 // the walk has turned out to be dense: use the large buffer
			}
			return nil
		}
		others++
		if !w.source.IsValid() || e.Original.Src == w.source { // a kernel may ignore the source
			see(&e)
		}
		return nil
	})
}

func (w walk) request() *netlink.Request {
	var r netlink.Request
	r.BeginNetfilter(getEntries, unix.NLM_F_DUMP, 1, w.family)
	if w.mark.Mask != 0 {
		r.Put32(ctaMark, w.mark.Value)
		r.Put32(ctaMarkMask, w.mark.Mask)
	}
	if w.zone != 0 {
		r.Put16(ctaZone, w.zone)
	}
	if w.source.IsValid() {
		const ctaFilter, ctaFilterOrigFlags, bySource = 25, 1, 1
		filter := r.Nest(ctaFilter)
		r.Put(ctaFilterOrigFlags, binary.NativeEndian.AppendUint32(nil, bySource)...)
		r.Close(filter)
		tuple := r.Nest(ctaTupleOrig)
		ip := r.Nest(ctaTupleIP)
		putAddr(&r, w.source, ctaIPv4Src, ctaIPv6Src)
		r.Close(ip)
		r.Close(tuple)
	}
	r.End()
	return &r
}
