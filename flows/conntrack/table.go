// Package conntrack dumps the kernel's connection-tracking table, listens to its events, and creates, updates and
// deletes entries, over nfnetlink (include/uapi/linux/netfilter/nfnetlink_conntrack.h).
package conntrack

import (
	"errors"
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/internal/netlink"
)

// Status bits of an entry (include/uapi/linux/netfilter/nf_conntrack_common.h).
const (
	SeenReply uint32 = 1 << 1
	Assured   uint32 = 1 << 2
	DstNAT    uint32 = 1 << 5

	confirmed uint32 = 1 << 3
)

// TCPEstablished is the state of an entry whose connection both sides have opened
// (include/uapi/linux/netfilter/nf_conntrack_tcp.h).
const TCPEstablished uint8 = 3

// Entry is one tracked connection.
type Entry struct {
	Original, Reply Tuple
	Status          uint32
	Mark            uint32
	Zone            uint16
	Timeout         time.Duration // the time left, in whole seconds
	TCPState        uint8

	// Sent and Received count from when this host created the entry. They are zero unless Counted, which requires
	// net.netfilter.nf_conntrack_acct. Only a Dump and a Destroyed event carry them.
	Sent, Received Counters
	Counted        bool

	id         uint32     // CTA_ID: guards against deleting a successor of the same tuple
	tcpFlags   uint8      // from a Dump: the flags that either direction has
	replyAcked bool       // from a Dump: the reply direction has maxAckSet
	change     flagChange // for a correction
}

// Counters of one direction.
type Counters struct{ Packets, Bytes uint64 }

// Callback reports whether the connection came to a VIP and was forwarded to a pod: its destination address is
// translated and its source address is not. An outgoing connection has a translated source, and a translated
// destination too if it went through a Service.
func (e *Entry) Callback() bool {
	return e.Reply.Src != e.Original.Dst && e.Reply.Dst == e.Original.Src
}

// VIP returns the VIP of a gateway's entry: the original destination of a callback, otherwise the translated source.
// Where the VIP has an anchor, it returns that (see Anchors).
func (e *Entry) VIP() netip.Addr {
	if e.Callback() {
		return e.Original.Dst
	}
	return e.Reply.Dst
}

// Pod returns the pod's address in a gateway's entry.
func (e *Entry) Pod() netip.Addr {
	if e.Callback() {
		return e.Reply.Src
	}
	return e.Original.Src
}

// ID returns the kernel's id, which distinguishes the entry from earlier and later ones with the same tuple.
func (e *Entry) ID() uint32 { return e.id }

const (
	newEntry    = unix.NFNL_SUBSYS_CTNETLINK << 8   // IPCTNL_MSG_CT_NEW
	getEntries  = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1 // IPCTNL_MSG_CT_GET
	deleteEntry = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2 // IPCTNL_MSG_CT_DELETE

	ctaTupleOrig  = 1
	ctaTupleReply = 2
	ctaStatus     = 3
	ctaProtoInfo  = 4
	ctaNATSrc     = 6
	ctaTimeout    = 7
	ctaMark       = 8
	ctaCountOrig  = 9
	ctaCountReply = 10
	ctaID         = 12
	ctaNATDst     = 13
	ctaZone       = 18
	ctaMarkMask   = 21
)

// Mark limits a dump to entries whose mark has Value under Mask; the zero Mark
// limits nothing.
//
// The kernel blocks a CPU until it has filled a buffer with matching entries. Skipping 250,000 entries takes 100 ms, which
// can cost a gateway its lease. A frequent dump should therefore use the zero Mark, although that takes more CPU time.
type Mark struct{ Value, Mask uint32 }

// Dump returns the entries of both address families that match mark and for which keep returns true. The kernel filters
// by mark. The argument of keep is valid only during the call.
func Dump(mark Mark, keep func(*Entry) bool) ([]Entry, error) {
	return collect(mark, func(e *Entry) (Entry, bool) {
		kept := keep(e)
		return *e, kept
	})
}

// chunkLen limits the slices that collect grows. Go cannot preempt the copying of a slice, and while the garbage
// collector waits for a long copy, heartbeats wait too.
const chunkLen = 1024

// collect is Dump for what pick makes of the entries.
func collect[T any](mark Mark, pick func(*Entry) (T, bool)) ([]T, error) {
	var r netlink.Request
	r.BeginNetfilter(getEntries, unix.NLM_F_DUMP, 1, unix.AF_UNSPEC)
	if mark.Mask != 0 {
		r.Put32(ctaMark, mark.Value)
		r.Put32(ctaMarkMask, mark.Mask)
	}
	r.End()
	var chunks [][]T
	var chunk []T
	var e Entry // one for all, because it escapes to the heap
	if err := dump(&r, func(m []byte) (err error) {
		if e, err = parse(m); err != nil {
			return err
		}
		if picked, ok := pick(&e); ok {
			chunk = append(chunk, picked)
		}
		if len(chunk) == chunkLen {
			chunks = append(chunks, chunk)
			chunk = make([]T, 0, chunkLen)
		}
		return nil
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

// dumpMu serializes dumps. For a dump the kernel walks all of the host's buckets, those of every namespace, with the
// processor's softirqs disabled (ctnetlink_dump_table). That takes 9 ms for the 262,144 buckets of a host with more
// than 4 GB, during which that processor forwards no packet. Two dumps at once would block two processors, or one for
// twice as long.
var (
	dumpMu        sync.Mutex
	lastDumpEnded time.Time
)

// dumpRest separates two dumps. A failover of thirty VIPs needs sixty in a row, which would keep heartbeats from the CPU
// for longer than a lease.
const dumpRest = 20 * time.Millisecond

// dump sends the request and calls each for every entry of the answer. It reuses one buffer, so that a table of some
// hundred thousand entries leaves no garbage.
func dump(r *netlink.Request, each func(body []byte) error) error {
	dumpMu.Lock()
	defer dumpMu.Unlock()
	time.Sleep(dumpRest - time.Since(lastDumpEnded))
	defer func() { lastDumpEnded = time.Now() }()
	sock, err := openSocket()
	if err != nil {
		return err
	}
	defer sock.Close()
	sock.Around = priority.Unpreemptible
	return sock.Ask(r, each)
}

// Delete removes an entry. One that is gone already is no error. If e came from Dump or a Listener on this host, its id
// protects a successor with the same tuple.
func Delete(e Entry) error {
	if err := execute(e, (*Entry).deletion, "delete"); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

func (e *Entry) deletion(r *netlink.Request, seq uint32) error {
	e.begin(r, deleteEntry, 0, seq)
	if e.id != 0 {
		r.Put32(ctaID, e.id)
	}
	r.End()
	return nil
}

// deletionByReply builds a request to delete whichever entry has e's reply tuple.
func (e *Entry) deletionByReply(r *netlink.Request, seq uint32) error {
	r.BeginNetfilter(deleteEntry, 0, seq, e.Original.family())
	e.Reply.put(r, ctaTupleReply)
	e.putZone(r)
	r.End()
	return nil
}

// begin starts a message that identifies the entry by its original tuple and zone.
func (e *Entry) begin(r *netlink.Request, message, flags uint16, seq uint32) {
	r.BeginNetfilter(message, flags, seq, e.Original.family())
	e.Original.put(r, ctaTupleOrig)
	e.putZone(r)
}

func (e *Entry) putZone(r *netlink.Request) {
	if e.Zone != 0 {
		r.Put16(ctaZone, e.Zone)
	}
}

// Forget deletes the entries for which match returns true, and returns their number.
func Forget(mark Mark, match func(*Entry) bool) (int, error) {
	entries, err := Dump(mark, match)
	if err != nil || len(entries) == 0 {
		return 0, err
	}
	w, err := NewWriter()
	if err != nil {
		return 0, err
	}
	defer w.Close()
	return len(entries), w.Delete(entries)
}

// UpdateAll changes entries as Update does. One that is gone is no error.
func UpdateAll(entries []Entry) error {
	if len(entries) == 0 {
		return nil
	}
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.Update(entries)
}
