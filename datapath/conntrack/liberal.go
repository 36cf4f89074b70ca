package conntrack

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Conntrack does not see all packets of some TCP connections, because they bypass netfilter in BPF or have passed another
// gateway. Their entries get the flag BE_LIBERAL, and are called liberal. That flag turns off only the window check. Conntrack
// still uses the sequence numbers that it last saw inside the window, in two ways (nf_conntrack_tcp_packet,
// net/netfilter/nf_conntrack_proto_tcp.c):
//
//   - With MAXACK_SET, an RST is invalid if it lies before the last ACK. Sequence numbers wrap at 4 GiB, so after 2 to
//     4 GiB that conntrack has not seen, every RST seems to lie before it.
//   - The entry gets a timeout of minutes instead of days if the last data was unacknowledged, if the last window was
//     zero, or if the last segments were retransmissions.
//
// Netlink can clear the flags MAXACK_SET and DATA_UNACKNOWLEDGED (staleFlags), but the next packet inside the window sets them
// again. Netlink cannot change the window or the count of retransmissions. So a periodic pass (Refresh) has to correct the
// entries for as long as they live.
//
// A "prompt" is a packet that makes a pod send an ACK on an idle connection. An entry's promptFlags count the prompts since the
// partner's last packet: see prompted.go.

// TCP flags of an entry (include/uapi/linux/netfilter/nf_conntrack_tcp.h).
const (
	sackPermitted  = 0x02
	beLiberal      = 0x08
	unacknowledged = 0x10
	maxAckSet      = 0x20

	staleFlags = unacknowledged | maxAckSet
	// prolongable is Sallyport's own flag: Refresh may replace the short timeout of a liberal entry that has it. It reuses the
	// bit of SACK_PERM, which conntrack needs only for the window check. Being in the kernel, it outlives the process.
	prolongable = sackPermitted
)

// flagChange sets the TCP flags under mask to value, in both directions.
type flagChange struct{ value, mask uint8 }

// liberal makes an entry liberal. An entry that was replicated from another host needs that too: it comes without the windows
// and their scale, so conntrack would guess them and call every packet beyond its guess invalid.
var liberal = flagChange{beLiberal | prolongable, beLiberal | prolongable | staleFlags}

// checksWindows reports whether conntrack would judge a TCP packet by the sequence numbers that it has seen so far.
func (e *Entry) checksWindows() bool {
	return e.Original.Protocol == unix.IPPROTO_TCP && e.tcpFlags&(beLiberal|staleFlags) != beLiberal
}

// AcceptAnyRST makes conntrack accept an RST with any sequence number, until it next sees a packet inside its window. The
// tuple may be that of either direction. If there is no such entry, the error matches fs.ErrNotExist.
func AcceptAnyRST(t Tuple, zone uint16) error {
	return execute(Entry{Original: t, Zone: zone, change: flagChange{mask: staleFlags}}, (*Entry).correction, "update")
}

// LetExpire keeps Refresh from prolonging the entry of a connection that was reset. Conntrack leaves such an entry
// established, with a short timeout, unless the RST has exactly the sequence number that it expects. The arguments and
// the error are those of AcceptAnyRST.
func LetExpire(t Tuple, zone uint16) error {
	return execute(Entry{Original: t, Zone: zone, change: flagChange{mask: staleFlags | prolongable}}, (*Entry).correction, "update")
}

// correction builds the netlink request that applies e.change and e.Timeout.
func (e *Entry) correction(r *netlink.Request, seq uint32) error {
	e.begin(r, newEntry, 0, seq)
	e.putState(r, e.change)
	r.End()
	return nil
}

// correct applies corrections. An entry that is gone is no error.
func correct(corrections []Entry) error {
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.update(corrections, (*Entry).correction)
}

// RefreshEvery returns how often Refresh must run. Conntrack has two short timeouts, for unacknowledged data and for
// retransmissions. The interval is a fifth of the shorter one, which is a minute with the kernel's defaults.
func (t Timeouts) RefreshEvery() time.Duration {
	return max(min(t.unacknowledged, t.retransmitted)/5, time.Second)
}

// Refresh is one pass over the entries that are in the zone and have one of the marks under the mask. It clears the stale
// flags of liberal entries, and replaces the short timeout of an idle entry by that of an established connection.
type Refresh struct {
	Timeouts Timeouts
	Zone     uint16
	Mask     uint32
	Marks    []uint32
	// BeforeExit also prolongs busy entries, because the process may stay away for longer than the short timeouts last.
	BeforeExit bool

	corrections []Entry
	err         error
}

// See takes an entry from a dump or a lookup, and queues the correction that it needs. It writes the corrections in batches.
func (t *Refresh) See(e *Entry) {
	var idle time.Duration
	// Prolong only entries that have been idle for a while. A busy connection can wait for a later pass. It might also close
	// before the update, which would then give a closed connection a timeout of days.
	if !t.BeforeExit {
		idle = t.Timeouts.RefreshEvery() / 10
	}
	if c, needed := t.Timeouts.correctionFor(e, idle); needed && e.Zone == t.Zone && slices.Contains(t.Marks, e.Mark&t.Mask) {
		t.corrections = append(t.corrections, c)
	}
	if len(t.corrections) == chunkLen {
		_ = t.Finish() // the caller's final Finish returns the error
	}
}

// Finish writes the remaining corrections, and returns the first error of the pass.
func (t *Refresh) Finish() error {
	if len(t.corrections) > 0 {
		t.err = cmp.Or(t.err, correct(t.corrections))
		t.corrections = t.corrections[:0]
	}
	return t.err
}

// MayExpireEarly reports whether an established connection is liberal, has had a prompt, or has a short timeout already.
func (e *Entry) MayExpireEarly() bool {
	return e.TCPState == TCPEstablished && (e.tcpFlags&(beLiberal|promptFlags) != 0 || e.Timeout <= 5*time.Minute)
}

// correctionFor returns the correction that an entry needs, or false if it needs none. A short timeout is replaced only if the
// entry has seen no packet for idle.
func (t Timeouts) correctionFor(e *Entry, idle time.Duration) (Entry, bool) {
	if e.TCPState != TCPEstablished || e.Status&SeenReply == 0 {
		return Entry{}, false
	}
	if e.tcpFlags&beLiberal == 0 {
		return t.correctionForStrict(e, idle)
	}
	c := Entry{Original: e.Original, Zone: e.Zone, change: flagChange{mask: e.tcpFlags & staleFlags}}
	// replyAcked is MAXACK_SET in the reply direction. Each prompt clears that flag, so the partner has sent since, and the count
	// of prompts is obsolete. This correction clears MAXACK_SET, so it must clear the count too, or the count would apply again.
	if e.replyAcked {
		c.change.mask |= e.tcpFlags & promptFlags
	}
	// An entry with little time left is one of two things. Conntrack may have shortened its timeout wrongly, and then it must be
	// prolonged. Or its long timeout has almost run out, and then it must expire.
	//
	// With the defaults, short is 5 minutes and ending is 7. A short timeout starts at 5 minutes or less, so an entry with 5 to 7
	// minutes left has a long one. Refresh runs twice in those 2 minutes, and clears prolongable, so that the entry expires.
	short, ending := t.shortAndEnding()
	normal := t.Normal(*e)
	mayProlong := e.tcpFlags&prolongable != 0
	isShortened := e.Timeout <= short && mayProlong && normal > ending
	switch {
	case e.Timeout > ending && !mayProlong: // a packet has restarted the long timeout: set prolongable
		c.change.value, c.change.mask = prolongable, c.change.mask|prolongable
	case e.Timeout > short && e.Timeout <= ending && mayProlong: // the long timeout is running out: clear prolongable
		c.change.mask |= prolongable
	case isShortened && t.hasIdled(e, idle): // conntrack has shortened the timeout
		c.Timeout = normal
	}
	return c, c.change.mask != 0 || c.Timeout != 0
}

// correctionForStrict is correctionFor for an entry that is not liberal, and so sees all packets. Conntrack shortens its timeout
// wrongly in only one case: it mistakes repeated ACKs, such as a pod's answers to prompts, for retransmissions. No data is in
// flight in that case. So if the entry has the flag unacknowledged, its short timeout is right, and is never prolonged.
//
// The flag prolongable is only for liberal entries, so this function sets unacknowledged itself to let an entry expire. If the
// connection sends again, conntrack clears the flag.
func (t Timeouts) correctionForStrict(e *Entry, idle time.Duration) (Entry, bool) {
	short, ending := t.shortAndEnding()
	c := Entry{Original: e.Original, Zone: e.Zone}
	switch {
	// Do nothing if the entry may expire, has a long time left, or has no long timeout to get back.
	case e.tcpFlags&unacknowledged != 0 || e.Timeout > ending || t.Normal(*e) <= ending:
	case e.Timeout > short: // the long timeout is running out: let it expire
		c.change = flagChange{unacknowledged, unacknowledged}
	case e.Timeout > t.tcp[tcpClose] && t.hasIdled(e, idle): // prolong it, unless it is as short as after an RST
		c.Timeout = t.Normal(*e)
	}
	return c, c.change.mask != 0 || c.Timeout != 0
}

// shortAndEnding returns two thresholds for an entry's time left. short is the longer of conntrack's two short timeouts. A long
// timeout counts as running out once it has fallen to ending.
func (t Timeouts) shortAndEnding() (short, ending time.Duration) {
	short = max(t.unacknowledged, t.retransmitted)
	return short, short + 2*t.RefreshEvery()
}

// hasIdled reports whether an entry with a short timeout has seen no packet for idle. Each packet restarts the timeout, so an
// entry with 290 s left of 300 s has idled for 10 s. It is not known which short timeout the last packet has set, so all are
// tried. The kernel reports the time left in whole seconds, rounded down.
func (t Timeouts) hasIdled(e *Entry, idle time.Duration) bool {
	shortTimeouts := []time.Duration{t.unacknowledged, t.retransmitted, t.tcp[tcpClose]}
	return idle == 0 || !slices.ContainsFunc(shortTimeouts, func(set time.Duration) bool {
		return e.Timeout <= set && e.Timeout+time.Second > set-idle
	})
}
