package holder

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/priority"
)

// A pause is a stall of the election loop. This file has two independent uses of pauses. pauseLog logs their causes, and
// electionLoop.notePause remembers the long ones for the status.

// pauseLog logs each pause that is nearly long enough for a failover, with its cause, such as page faults or CPU throttling.
//
// The cause shows in how much the kernel's counters have grown during the pause. That needs a reading from shortly before it: the
// baseline. So the loop starts a reading about once a second, in a goroutine, and does not wait for it.
type pauseLog struct {
	log  *slog.Logger
	read func() priority.Counters

	lastStep         time.Duration // when the loop last ran
	longestNormalGap time.Duration // a longer time between two steps is a pause
	nextReading      time.Duration
	baseline         *priority.Counters // the value of latest at lastStep; a later reading may include the pause
	latest           atomic.Pointer[priority.Counters]
	readers          sync.WaitGroup
}

// noteStep records a step of the loop, and the lease that is in effect after it. Calls must not overlap.
func (p *pauseLog) noteStep(now, lease time.Duration) {
	gap := now - p.lastStep
	before := p.baseline
	p.baseline = p.latest.Load()
	paused := before != nil && gap > p.longestNormalGap
	p.lastStep = now
	p.longestNormalGap = lease * 2 / 3 // above lease/2, which is the normal gap of an idle election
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

// maxPauses limits the pauses that a gateway remembers.
const maxPauses = 64

// notePause records the time since the loop's last step, if it is so long that VIPs may have moved unnoticed. That takes at least
// a second, and at least a lease. The recorded period ends one lease after now, because the gateway needs that long to learn the
// current holders. The caller holds e.mu.
func (e *electionLoop) notePause(now time.Duration) {
	gap := now - e.lastStep
	if e.lastStep == 0 || gap < time.Second {
		return
	}
	lease := e.machine.Lease().Length
	if gap < lease {
		return
	}
	pause := status.Pause{From: time.Now().Add(-gap), To: time.Now().Add(lease)}
	if last := len(e.recentPauses) - 1; last >= 0 && !e.recentPauses[last].To.Before(pause.From) {
		e.recentPauses[last].To = pause.To
		return
	}
	e.recentPauses = append(e.recentPauses[max(0, len(e.recentPauses)+1-maxPauses):], pause)
}

// Pauses returns the last periods for which this gateway cannot tell who held the VIPs.
func (o *Owner) Pauses() []status.Pause {
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	return slices.Clone(o.electionLoop.recentPauses)
}
