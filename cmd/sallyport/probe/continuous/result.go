package continuous

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// The verdicts.
const (
	Pass = "PASS"
	Fail = "FAIL"
)

// Result is the outcome of a measurement.
type Result struct {
	Verdict        string             `json:"verdict"`
	Failures       []string           `json:"failures,omitempty"`
	Unchecked      []string           `json:"unchecked,omitempty"` // the checks that were not possible with this server
	Sources        map[netip.Addr]int `json:"sources,omitempty"`   // connections, by the source that the server saw
	NewConnections *NewConnections    `json:"new,omitempty"`       // nil if the first connection failed
	LongLived      *LongLived         `json:"kept,omitempty"`      // nil without a long-lived TCP connection
	UDP            *LongLived         `json:"udp,omitempty"`       // nil without a long-lived UDP flow
}

// NewConnections has the statistics of the short connections that were opened throughout the measurement.
type NewConnections struct {
	Attempts          int     `json:"attempts"`
	Lost              int     `json:"lost"`
	LongestGapSeconds float64 `json:"longestGapSeconds"`
}

// LongLived has the statistics of the long-lived TCP connection, or of the UDP flow.
type LongLived struct {
	Broken            bool    `json:"broken"`
	LongestGapSeconds float64 `json:"longestGapSeconds"`
}

// result judges a measurement of `sallyport probe --for` as of now. A tally has the measurement's events, in up to three streams:
// the new connections, the long-lived TCP connection, and the UDP flow. A gap is a time in which a stream gets no reply.
func (t *tally) result(now time.Time) Result {
	r := Result{Verdict: Pass, Unchecked: t.unchecked, Sources: t.sources}
	fail := func(format string, args ...any) {
		r.Verdict = Fail
		r.Failures = append(r.Failures, fmt.Sprintf(format, args...))
	}
	// longestGap returns the stream's longest wait for a reply in seconds, and fails the measurement if that was too long.
	longestGap := func(s *stream) float64 {
		var ongoing time.Duration
		if s.broken == nil {
			ongoing = s.gap(now)
		}
		switch {
		// An ongoing gap fails the measurement if it exceeds --max-gap. If the measurement was interrupted, a gap of
		// minReportedGap is enough, because nobody knows how long it would have lasted.
		case ongoing > t.MaxGap || (ongoing >= minReportedGap && !t.finished(now)):
			fail("%s got no reply in the last %.1f s", s.name, ongoing.Seconds())
		case s.longestGap > t.MaxGap:
			fail("%s had a gap of %.1f s, above --max-gap %v", s.name, s.longestGap.Seconds(), t.MaxGap)
		}
		return max(ongoing, s.longestGap).Round(time.Millisecond).Seconds()
	}
	for _, source := range slices.SortedFunc(maps.Keys(t.sources), netip.Addr.Compare) {
		if len(t.Expect) > 0 && !slices.Contains(t.Expect, source) {
			fail("the server saw the wrong source %s", source)
		}
	}
	// longestRun is the largest number of new connections that were lost in a row. --max-gap already judges that outage. So
	// --max-loss, a percentage, applies only to the other connections.
	all, lost, longestRun := t.losses()
	r.NewConnections = &NewConnections{Attempts: all, Lost: lost, LongestGapSeconds: longestGap(t.newConns)}
	if scattered := lost - longestRun; 100*float64(scattered) > t.MaxLoss*float64(all-longestRun) {
		fail("%d of %d new connections were lost outside the longest gap, above --max-loss %v%%", scattered, all-longestRun, t.MaxLoss)
	}
	judgeLongLived := func(s *stream) *LongLived {
		if s == nil {
			return nil
		}
		if s.broken != nil {
			fail("%s ended: %v", s.name, s.broken)
		}
		return &LongLived{Broken: s.broken != nil, LongestGapSeconds: longestGap(s)}
	}
	r.LongLived, r.UDP = judgeLongLived(t.longLived), judgeLongLived(t.udpFlow) // the TCP connection, and the UDP flow
	if now.Before(t.end) {
		fail("interrupted after %.1f s of %v", now.Sub(t.start).Seconds(), t.For)
	}
	return r
}
