package continuous

import (
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// stream tracks the gaps in one kind of reply: to new connections, on the long-lived connection, or on the UDP flow. A reply
// is due after each interval.
type stream struct {
	name        string
	interval    time.Duration
	lastReply   time.Time     // when the last reply arrived
	longestGap  time.Duration // of the gaps that have ended
	gapReported bool          // the current gap has been reported
	broken      error         // why the stream has ended; nil while it works
}

// gap returns how long the next reply is overdue.
func (s *stream) gap(now time.Time) time.Duration {
	return max(0, now.Sub(s.lastReply)-s.interval)
}

// outcome is the state of one attempt to open a new connection.
type outcome uint8

const (
	pending outcome = iota
	answered
	lost
)

// tally collects the events of a "sallyport probe --for" measurement, from which result computes the verdict. Only one
// goroutine uses it.
type tally struct {
	Config
	start, end     time.Time
	newConns       *stream            // the new connections
	longLived      *stream            // the long-lived TCP connection; nil if the server keeps none open
	udpFlow        *stream            // the UDP flow; nil without Config.UDP
	udpFlowCounted bool               // the UDP flow has been counted in sources
	attempts       []outcome          // of the new connections, in order
	sources        map[netip.Addr]int // connections, by the source address that the server saw
	unchecked      []string           // the checks that are not possible with this server
}

func newTally(c Config, now time.Time) *tally {
	return &tally{Config: c, start: now, sources: map[netip.Addr]int{}}
}

func (t *tally) emit(now time.Time, format string, args ...any) {
	t.OnEvent(now.Sub(t.start), fmt.Sprintf(format, args...))
}

// streams returns the streams that can still get a reply.
func (t *tally) streams() []*stream {
	isUnused := func(s *stream) bool { return s == nil || s.broken != nil }
	return slices.DeleteFunc([]*stream{t.newConns, t.longLived, t.udpFlow}, isUnused)
}

// attempt registers a new connection attempt, and returns its index.
func (t *tally) attempt() int {
	t.attempts = append(t.attempts, pending)
	return len(t.attempts) - 1
}

// recordAttempt counts a late handshake as lost. On a busy node, TCP's retransmission can come before the attempt's timer.
func (t *tally) recordAttempt(attempt int, result connectResult, now time.Time) {
	t.countSource(result.seen, now)
	t.attempts[attempt] = lost
	if result.seen.IsValid() && result.took < attemptTimeout {
		t.attempts[attempt] = answered
		t.recordReply(t.newConns, now)
	}
}

// countSource counts a connection under the source address that the server reported.
func (t *tally) countSource(source netip.Addr, now time.Time) {
	if !source.IsValid() {
		return
	}
	if t.sources[source]++; t.sources[source] == 1 {
		t.emit(now, "the server sees %s", source)
	}
}

func (t *tally) recordReply(s *stream, now time.Time) {
	gap := s.gap(now)
	if gap >= minReportedGap {
		t.emit(now, "%s: replies again after a gap of %.1f s", s.name, gap.Seconds())
	}
	s.longestGap = max(s.longestGap, gap)
	s.lastReply = now
	s.gapReported = false
}

// recordUDPReply records a reply on the UDP flow. The flow counts as one connection in sources.
func (t *tally) recordUDPReply(seenSource netip.Addr, now time.Time) {
	t.recordReply(t.udpFlow, now)
	if !t.udpFlowCounted {
		t.udpFlowCounted = true
		t.countSource(seenSource, now)
	}
}

func (t *tally) recordFailure(s *stream, err error, now time.Time) {
	s.broken = err
	s.longestGap = max(s.longestGap, s.gap(now))
	t.emit(now, "%s ended: %v", s.name, err)
}

func (t *tally) showGaps(now time.Time) {
	for _, s := range t.streams() {
		if !s.gapReported && s.gap(now) >= minReportedGap {
			s.gapReported = true
			t.emit(now, "%s: no reply", s.name)
		}
	}
}

// finished reports whether the measurement is over. After t.end it goes on until each stream has had another reply, or its gap
// exceeds MaxGap. Otherwise an outage that begins in the last seconds would be measured as a short one.
func (t *tally) finished(now time.Time) bool {
	awaitsReply := func(s *stream) bool { return s.lastReply.Before(t.end) && s.gap(now) <= t.MaxGap }
	return !now.Before(t.end) && !slices.ContainsFunc(t.streams(), awaitsReply)
}

// losses counts the finished attempts, the lost ones, and the longest series of lost ones.
func (t *tally) losses() (all, lostCount, longestSeries int) {
	current := 0
	for _, o := range t.attempts {
		switch o {
		case answered:
			all++
			current = 0
		case lost:
			all++
			lostCount++
			current++
			longestSeries = max(longestSeries, current)
		}
	}
	return all, lostCount, longestSeries
}
