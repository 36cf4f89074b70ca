// Package replies finds the flows that a node's pods send through a VIP, and that get no reply. Only the node can see traffic
// that never arrives at a gateway.
package replies

import (
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

// Watch finds the unanswered flows. To avoid dumping conntrack, it looks up a sample of each VIP's recent TCP connections, and
// dumps only if the sample suggests trouble. It ignores errors, because other checks report an unreadable table.
type Watch struct {
	markOf ctmark.Reader // returns an entry's ct mark, which identifies its VIP; 0 without a VIP

	mu      sync.Mutex
	samples map[sampleKey][]conntrack.Tuple // the most recent TCP connections
	// answered has, for each VIP's ct mark, a connection that the last Check or Dump found answered. Check looks it up again,
	// because one answered connection shows that the VIP works, even if others get no reply.
	answered map[uint32]conntrack.Tuple
	// mustDump forces the next Check to dump. It is set if the last dump has found unanswered flows. It is also set when a flow
	// of a protocol without ports begins, such as ESP, because the sample has only TCP and would miss that flow.
	mustDump bool
}

// sampleKey is the key of a sample: the VIP's ct mark, and whether the connections had a reply when they were seen.
type sampleKey struct {
	mark     uint32
	answered bool
}

// sampleSize is how many connections are kept for each sampleKey.
const sampleSize = 16

// New returns a Watch that has observed nothing.
func New(markOf ctmark.Reader) *Watch {
	return &Watch{markOf: markOf, samples: map[sampleKey][]conntrack.Tuple{}}
}

// Observe adds a selected pod's conntrack entry to the sample.
func (w *Watch) Observe(e *conntrack.Entry) {
	seen := sampleKey{mark: w.markOf(e), answered: e.Status&conntrack.SeenReply != 0}
	if seen.mark == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if kept := w.samples[seen]; e.Original.Protocol == unix.IPPROTO_TCP && !slices.Contains(kept, e.Original) {
		if len(kept) == sampleSize {
			kept = slices.Delete(kept, 0, 1)
		}
		w.samples[seen] = append(kept, e.Original)
	}
	w.mustDump = w.mustDump || !seen.answered && !slices.Contains(protocolsWithPorts, e.Original.Protocol)
}

// Check is a cheaper Dump. It looks up only the sampled connections, and returns the result for that sample. It calls Dump
// instead if the sample has unanswered flows to report (noteworthy), or if mustDump is set.
func (w *Watch) Check() *Flows {
	w.mu.Lock()
	tuples := slices.Collect(maps.Values(w.answered))
	for _, kept := range w.samples {
		tuples = append(tuples, kept...)
	}
	mustDump := w.mustDump
	w.mu.Unlock()
	sample := newUnansweredFlows(w.markOf)
	timeouts, err := conntrack.ReadTimeouts()
	if err == nil {
		err = conntrack.LookUp(tuples, func(e *conntrack.Entry) {
			// The second argument is the entry's idle time. add ignores an unanswered connection until that time exceeds
			// answerWithin (2 s). But new connections may push every older one out of the sample. So max overstates the idle
			// time: even a new connection without a reply can then cause a dump, which finds the older ones.
			sample.add(e, max(timeouts.Normal(*e)-e.Timeout, 2*answerWithin))
		})
	}
	if err != nil || mustDump || sample.noteworthy() {
		return w.Dump()
	}
	return w.remember(sample)
}

// Dump reads all flows.
func (w *Watch) Dump() *Flows {
	w.mu.Lock()
	w.mustDump = false
	w.mu.Unlock()
	all := newUnansweredFlows(w.markOf)
	if timeouts, err := conntrack.ReadTimeouts(); err == nil {
		_, _ = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
			all.add(e, timeouts.Normal(*e)-e.Timeout) // the difference is the entry's idle time
			return false                              // Dump need not collect the entry
		})
	}
	return w.remember(all)
}

// remember stores what the next Check needs from a result, and returns that result.
func (w *Watch) remember(flows *Flows) *Flows {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answered = flows.answered
	w.mustDump = w.mustDump || flows.noteworthy()
	return flows
}
