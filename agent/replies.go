package agent

import (
	"maps"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/flows/conntrack"
)

// replyWatch finds the unanswered flows, and dumps only if there may be some. For each VIP it looks up the latest TCP
// connection, and one that was answered. It ignores errors, because other checks report an unreadable table.
type replyWatch struct {
	mask uint32 // of the VIPs' marks

	mu               sync.Mutex
	latest, answered map[uint32]conntrack.Tuple // by mark
	// doubtful means that the last dump has caused a note, or that a flow without ports has begun since.
	doubtful bool
}

func newReplyWatch(mask uint32) *replyWatch {
	return &replyWatch{mask: mask, latest: map[uint32]conntrack.Tuple{}}
}

func (w *replyWatch) observe(e *conntrack.Entry) {
	if e.Mark&w.mask == 0 || e.Status&conntrack.SeenReply != 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if e.Original.Protocol == unix.IPPROTO_TCP {
		w.latest[e.Mark&w.mask] = e.Original
	}
	w.doubtful = w.doubtful || !slices.Contains(protocolsWithPorts, e.Original.Protocol)
}

// check returns flows that cause the same notes as those of a dump.
func (w *replyWatch) check() *unansweredFlows {
	w.mu.Lock()
	tuples := slices.AppendSeq(slices.Collect(maps.Values(w.answered)), maps.Values(w.latest))
	doubtful := w.doubtful
	w.mu.Unlock()
	sample := newUnansweredFlows(w.mask)
	timeouts, err := conntrack.ReadTimeouts()
	if err == nil {
		err = conntrack.LookUp(tuples, func(e *conntrack.Entry) {
			sample.add(e, max(timeouts.Normal(*e)-e.Timeout, 2*answerWithin)) // the latest connection stands for older ones
		})
	}
	if err != nil || doubtful || sample.noteworthy() {
		return w.dump()
	}
	return w.remember(sample)
}

// dump reads all flows.
func (w *replyWatch) dump() *unansweredFlows {
	w.mu.Lock()
	w.doubtful = false
	w.mu.Unlock()
	all := newUnansweredFlows(w.mask)
	if timeouts, err := conntrack.ReadTimeouts(); err == nil {
		_, _ = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
			all.add(e, timeouts.Normal(*e)-e.Timeout)
			return false
		})
	}
	return w.remember(all)
}

func (w *replyWatch) remember(flows *unansweredFlows) *unansweredFlows {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.answered = flows.answered
	w.doubtful = w.doubtful || flows.noteworthy()
	return flows
}
