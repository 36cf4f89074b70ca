package owner

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/host/priority"
)

// pauseLog logs each pause of the election that is nearly long enough for a failover, with its cause. The kernel's
// counters only grow, so a cause needs a reading from shortly before the pause: the baseline. The election's turns start
// the readings, and do not wait for them.
type pauseLog struct {
	log  *slog.Logger
	read func() priority.Counters

	lastTurn    time.Duration
	tolerated   time.Duration // between that turn and the next
	nextReading time.Duration
	baseline    *priority.Counters // the latest reading at that turn; a later one may include the pause
	latest      atomic.Pointer[priority.Counters]
	readers     sync.WaitGroup
}

// noteTurn records a turn, and the lease that is in effect after it. Calls must not overlap.
func (p *pauseLog) noteTurn(now, lease time.Duration) {
	gap := now - p.lastTurn
	before := p.baseline
	p.baseline = p.latest.Load()
	paused := before != nil && gap > p.tolerated
	p.lastTurn = now
	p.tolerated = lease * 2 / 3 // an idle election takes two turns in a lease
	if !paused && now < p.nextReading {
		return
	}
	p.nextReading = now + time.Second
	p.readers.Go(func() {
		counters := p.read()
		p.latest.Store(&counters)
		if paused {
			d := counters.Since(*before)
			p.log.Warn("the gateway was paused", "for", gap.Round(time.Millisecond).String(), "cause", d.Cause(gap),
				"major_faults", d.MajorFaults, "cpu_wait", d.CPUWait.Round(time.Millisecond).String(), "throttled", d.Throttled.Round(time.Millisecond).String())
		}
	})
}
