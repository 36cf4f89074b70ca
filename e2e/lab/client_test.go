package lab

import (
	"errors"
	"net/netip"
	"testing"
	"time"
)

func TestAStoppedClientWaitsForWhatMayStillCome(t *testing.T) {
	const ms = time.Millisecond
	from := netip.MustParseAddrPort("192.0.2.10:4711")
	for _, c := range []struct {
		name     string
		answered []time.Duration // after the question; 0: not, -1: it failed
		stopped  time.Duration   // after the questions
		now      time.Duration   // after the stop
		want     bool
	}{
		{"everything was answered", []time.Duration{ms, 2 * ms}, 10 * ms, 0, false},
		{"everything was answered or failed", []time.Duration{ms, -1}, 10 * ms, 0, false},
		{"an answer is on its way", []time.Duration{ms, 0}, 10 * ms, grace - ms, true},
		{"an answer is lost", []time.Duration{ms, 0}, 10 * ms, grace, false},
		{"answers go on to come", []time.Duration{100 * ms, 0}, 10 * ms, grace + 80*ms, true},
		{"answers are slow", []time.Duration{400 * ms, 0}, 500 * ms, 799 * ms, true},
		{"one is slower than any", []time.Duration{400 * ms, 0}, 500 * ms, 800 * ms, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			begun, cl := time.Now(), newClient(unsighted)
			for _, after := range c.answered {
				switch n := cl.ask(Exchange{Sent: begun}); after {
				case 0:
				case -1:
					cl.fail(n, errors.New("refused"))
				default:
					cl.answer(n, begun.Add(after), from, nil)
				}
			}
			stopped := begun.Add(c.stopped)
			if got := cl.expects(stopped, stopped.Add(c.now)); got != c.want {
				t.Errorf("it waits: %v, want %v", got, c.want)
			}
		})
	}
}
