package lab

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// grace is how long at least a client that was stopped still listens for the next answer.
const grace = 250 * time.Millisecond

// silence is after how long without any answer none is on its way any more, however slow some were.
const silence = 3 * time.Second

// client is what the kinds of clients have in common: a record that grows, and a
// loop in the pod's namespace that keeps an exact pace.
type client struct {
	mu       sync.Mutex
	timeline Timeline
	open     int           // questions that have neither an answer nor an error
	heard    time.Time     // the last answer
	slowest  time.Duration // of the answers

	quit     chan struct{}
	loop     sync.WaitGroup // the sending loop
	rest     sync.WaitGroup // what listens for answers
	stopOnce sync.Once
	hangUp   func() // ends the listening

	sighted func(source netip.Addr)
}

func newClient(sighted func(source netip.Addr)) *client {
	return &client{quit: make(chan struct{}), hangUp: func() {}, sighted: sighted}
}

// run calls send in the pod's namespace, every so often by an absolute schedule:
// what comes late does not move what follows. Sockets that send opens are the pod's.
func (c *client) run(l *Lab, pod *Pod, every time.Duration, send func(n int)) error {
	ready := make(chan error, 1)
	c.loop.Go(func() {
		err := pod.ns.Do(func() error {
			ready <- nil
			return pace(every, c.quit, send)
		})
		if err != nil {
			select {
			case ready <- err:
			default:
			}
		}
	})
	if err := <-ready; err != nil {
		return err
	}
	l.onClose(func() error { c.stop(); return nil })
	return nil
}

// pace sleeps on the clock itself rather than on the runtime's timers, whose
// granularity is a millisecond, and does not spin.
func pace(every time.Duration, quit <-chan struct{}, send func(n int)) error {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		return fmt.Errorf("read the clock: %w", err)
	}
	start := now.Nano()
	for n := 0; ; n++ {
		at := unix.NsecToTimespec(start + int64(n)*int64(every))
		for {
			err := unix.ClockNanosleep(unix.CLOCK_MONOTONIC, unix.TIMER_ABSTIME, &at, nil)
			if err == nil {
				break
			} else if err != unix.EINTR {
				return fmt.Errorf("sleep: %w", err)
			}
		}
		select {
		case <-quit:
			return nil
		default:
			send(n)
		}
	}
}

// stop ends the sending, waits for answers on their way, and ends the listening.
func (c *client) stop() {
	c.stopOnce.Do(func() {
		close(c.quit)
		c.loop.Wait()
		for stopped := time.Now(); c.expects(stopped, time.Now()); {
			time.Sleep(time.Millisecond)
		}
		c.hangUp()
		c.rest.Wait()
		c.mu.Lock()
		c.timeline.End = time.Now()
		c.mu.Unlock()
	})
}

// expects says whether an answer may still come to a client that asks no more. On a busy
// machine it is as late as others were.
func (c *client) expects(stopped, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := stopped
	if c.heard.After(last) {
		last = c.heard
	}
	return c.open > 0 && now.Sub(last) < max(grace, min(2*c.slowest, silence))
}

// Stop ends the client and gives all it saw.
func (c *client) Stop() Timeline {
	c.stop()
	return c.report()
}

// Report is what the client has seen so far.
func (c *client) Report() Timeline { return c.report() }

func (c *client) report() Timeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.timeline
	t.Exchanges = append([]Exchange(nil), t.Exchanges...)
	return t
}

// Since is the part of the report that was asked from a moment on, without a copy
// of what came before.
func (c *client) Since(from time.Time) Timeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	first, _ := slices.BinarySearchFunc(c.timeline.Exchanges, from, func(e Exchange, at time.Time) int { return e.Sent.Compare(at) })
	return Timeline{Exchanges: slices.Clone(c.timeline.Exchanges[first:]), End: c.timeline.End}
}

// ask records a question and gives its number.
func (c *client) ask(e Exchange) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeline.Exchanges = append(c.timeline.Exchanges, e)
	if e.Answered.IsZero() && e.Err == nil {
		c.open++
	}
	return len(c.timeline.Exchanges) - 1
}

// answer records what became of a question; only the first answer counts.
func (c *client) answer(n int, at time.Time, source netip.AddrPort, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n < 0 || n >= len(c.timeline.Exchanges) {
		return
	}
	e := &c.timeline.Exchanges[n]
	if !e.Answered.IsZero() {
		return
	}
	if e.Err == nil {
		c.open--
	}
	e.Answered, e.Source, e.Err = at, source, err
	if !at.IsZero() {
		c.sighted(source.Addr())
		c.heard, c.slowest = at, max(c.slowest, at.Sub(e.Sent))
	}
}

// fail records that a question got no answer.
func (c *client) fail(n int, err error) { c.answer(n, time.Time{}, netip.AddrPort{}, err) }
