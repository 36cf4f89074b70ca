package continuous

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"
)

var vip = netip.MustParseAddr("192.0.2.10")

// play runs a watch of a minute on a network that is down at some of its ticks, and returns the result and the events.
func play(down func(tick int) bool, during func(t *tally, tick int, now time.Time) (interrupt bool)) (Result, string) {
	var events strings.Builder
	now := time.Unix(0, 0)
	t := newTally(Config{Expect: []netip.Addr{vip}, MaxGap: 10 * time.Second, MaxLoss: 5, OnEvent: func(_ time.Duration, e string) { events.WriteString(e + "\n") }}, now)
	t.end = now.Add(time.Minute)
	t.newConns = &stream{name: "new", interval: interval, lastReply: now}
	t.longLived = &stream{name: "kept", interval: interval, lastReply: now}
	for tick := 0; !t.finished(now) && (during == nil || !during(t, tick, now)); tick++ {
		now = now.Add(interval)
		t.showGaps(now)
		result := connectResult{seen: vip}
		if down(tick) {
			result = connectResult{}
		}
		t.recordAttempt(t.attempt(), result, now)
		if !down(tick) && t.longLived.broken == nil {
			t.recordReply(t.longLived, now)
		}
	}
	return t.result(now), events.String()
}

func TestTheVerdict(t *testing.T) {
	between := func(from, to int) func(int) bool { return func(tick int) bool { return tick >= from && tick < to } }
	at100 := func(do func(*tally, time.Time)) func(*tally, int, time.Time) bool {
		return func(t *tally, tick int, now time.Time) bool {
			if tick == 100 {
				do(t, now)
			}
			return false
		}
	}
	interrupt := func(_ *tally, tick int, _ time.Time) bool { return tick == 100 }
	for name, c := range map[string]struct {
		down         func(int) bool
		during       func(*tally, int, time.Time) bool
		fails, tells string
	}{
		"healthy":      {down: between(0, 0), tells: "the server sees 192.0.2.10"},
		"one failover": {down: between(100, 190), tells: "new: no reply\nkept: no reply\nnew: replies again after a gap of 9.0 s"},
		"a retransmission in the gap": {down: between(60, 140), during: at100(func(t *tally, now time.Time) {
			t.recordAttempt(t.attempt(), connectResult{seen: vip, took: time.Second}, now)
		})},
		"a slow failover":              {down: between(100, 210), fails: "kept had a gap of 11.0 s"},
		"a failover at the end":        {down: between(595, 620), tells: "after a gap of 2.5 s"},
		"an outage at the end":         {down: between(598, 9999), fails: "new got no reply in the last 10.1 s"},
		"rare losses":                  {down: func(tick int) bool { return tick%50 == 7 }},
		"scattered losses":             {down: func(tick int) bool { return tick%10 == 7 }, fails: "59 of 599 new connections were lost"},
		"repeated short gaps":          {down: func(tick int) bool { return tick%200 < 30 }, fails: "60 of 570 new connections were lost"},
		"interrupted":                  {down: between(0, 0), during: interrupt, fails: "interrupted after"},
		"interrupted during a gap":     {down: between(80, 9999), during: interrupt, fails: "no reply in the last 1.9 s"},
		"a reset":                      {down: between(0, 0), during: at100(func(t *tally, now time.Time) { t.recordFailure(t.longLived, errors.New("reset"), now) }), fails: "kept ended: reset"},
		"one connection from the node": {down: between(0, 0), during: at100(func(t *tally, now time.Time) { t.countSource(vip.Prev(), now) }), fails: "wrong source 192.0.2.9"},
	} {
		r, events := play(c.down, c.during)
		if (r.Verdict == Pass) != (c.fails == "") || !strings.Contains(strings.Join(r.Failures, "\n"), c.fails) || !strings.Contains(events, c.tells) {
			t.Errorf("%s: %s %q, want the failure %q and the event %q in:\n%s", name, r.Verdict, r.Failures, c.fails, c.tells, events)
		}
	}
}
