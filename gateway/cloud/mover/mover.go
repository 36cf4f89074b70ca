package mover

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// runner runs the mover program (--mover) with one verb, check or move. That program calls the cloud's API. The runner returns
// the program's answer, and its error or warning as text. It returns soon after the context ends.
type runner func(ctx context.Context, v vip.VIP, verb vip.Verb) (vip.Answer, string)

// Mover has the cloud deliver one VIP to this gateway while it is the holder. It runs the mover program whenever its
// vip.Delivery, a state machine, asks for that. Its exported methods do not block, and on a nil Mover they behave as for a VIP
// that needs no moving.
type Mover struct {
	cfg       Config
	vip       vip.VIP
	times     vip.CloudTimes
	call      runner
	lastCheck savedCheck // a file that tells the gateway's next process whether the check has passed
	log       *slog.Logger
	started   time.Time
	wake      reconcile.Signal

	mu       sync.Mutex
	delivery *vip.Delivery
	term     uint64             // the election term in which the VIP is held; 0: not held
	kill     context.CancelFunc // ends the running mover program
	state    vip.CloudState
	since    time.Time                    // when state last changed
	checked  time.Time                    // when a check last gave an answer
	calls    map[string]map[string]uint64 // counts the program's runs, by verb and answer
	logged   map[vip.Verb]string          // the failure or warning that was logged last
}

// newMover returns a Mover for a standby. vipCount is the number of the gateway's VIPs, which share one budget of API calls.
func newMover(cfg Config, v vip.VIP, times vip.CloudTimes, vipCount int, call runner, log *slog.Logger) *Mover {
	m := &Mover{
		cfg: cfg, vip: v, times: times, call: call, lastCheck: newSavedCheck(cfg, v),
		log: log.With("vip", v.Addr), started: time.Now(), wake: reconcile.NewSignal(),
		kill: func() {}, state: vip.CloudUnknown, since: time.Now(), logged: map[vip.Verb]string{},
		calls: map[string]map[string]uint64{
			string(vip.Check): {string(vip.Yes): 0, string(vip.Elsewhere): 0, string(vip.Unsafe): 0, string(vip.Failed): 0},
			string(vip.Move):  {string(vip.Yes): 0, string(vip.Unsafe): 0, string(vip.Failed): 0},
		},
	}
	// The Delivery's times count from m.started, so it begins at 0.
	m.delivery = vip.NewDelivery(0, times, vipCount, m.lastCheck.passed())
	return m
}

func (m *Mover) now() time.Duration { return time.Since(m.started) }

// Hold sets the election term in which this gateway holds the VIP; 0: it does not hold it. A change kills a running
// program.
func (m *Mover) Hold(term uint64) {
	if m == nil {
		return
	}
	m.step(func(now time.Duration) {
		if term == m.term {
			return
		}
		m.kill()
		if m.term = term; term == 0 {
			m.delivery.Release(now)
		} else {
			m.delivery.Hold(now)
		}
	})
}

// Relayed tells the Mover that more of the VIP's packets have been relayed here by another gateway. That proves that the cloud
// still delivers the VIP elsewhere, whatever its API says.
func (m *Mover) Relayed() {
	if m != nil {
		m.step(m.delivery.Relayed)
	}
}

// Settled reports whether this gateway holds the VIP, and the cloud reliably delivers it here. Until then the cloud may accept
// the VIP's outgoing packets only from another gateway, so the holder copies them to the other gateways, which send them too.
func (m *Mover) Settled() bool {
	if m == nil {
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.delivery.Settled()
}

// WhyIneligible returns why this gateway must neither hold the VIP nor send packets for its holder, or "".
func (m *Mover) WhyIneligible() string {
	if m == nil {
		return ""
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delivery.Eligible() {
		return ""
	}
	return "the mover's check has not passed on this node" // constant, because it can become a metric's label
}

// step applies a change to the vip.Delivery under the lock. It then wakes run, and calls Config.Changed if Settled or
// WhyIneligible has changed.
func (m *Mover) step(change func(now time.Duration)) {
	m.mu.Lock()
	d, now := m.delivery, m.now()
	settled, eligible := d.Settled(), d.Eligible()
	change(now)
	changed := settled != d.Settled() || eligible != d.Eligible()
	if state := d.Report(now).State; state != m.state {
		m.state, m.since = state, time.Now()
	}
	m.mu.Unlock()
	if changed && m.cfg.Changed != nil {
		m.cfg.Changed(m.vip.Addr)
	}
	m.wake.Kick()
}

func (m *Mover) run(ctx context.Context) {
	for logged := vip.CloudUnknown; ctx.Err() == nil; {
		call, kill := context.WithCancel(ctx)
		m.mu.Lock()
		now, state := m.now(), m.state
		var verb vip.Verb
		giveUp := m.delivery.GiveUp(now) // the cloud has failed for too long to deliver the VIP here
		if !giveUp {
			verb, m.kill = m.delivery.Start(now), kill // verb is "" if no run is due
		}
		next, _ := m.delivery.Next() // when the next run is due
		m.mu.Unlock()
		if state != logged {
			logged = state
			m.log.Info("cloud state changed", "state", state)
		}
		switch {
		case giveUp:
			m.log.Warn("the cloud does not deliver the VIP to this gateway: handing it over")
			if err := m.cfg.HandOver(ctx, m.vip.Addr); err != nil {
				m.log.Warn("no gateway took the undelivered VIP, will retry", "error", err)
			}
		case verb != "":
			m.runVerb(call, verb)
		default:
			select {
			case <-ctx.Done():
			case <-m.wake:
			case <-time.After(next - now):
			}
		}
		kill()
	}
}

func (m *Mover) runVerb(ctx context.Context, verb vip.Verb) {
	answer, text := m.call(ctx, m.vip, verb)
	var textIsNew, wasEligible, isEligible bool
	m.step(func(now time.Duration) {
		if ctx.Err() != nil { // the run was killed, as by Hold, so its answer is outdated
			return
		}
		wasEligible = m.delivery.Eligible()
		m.delivery.Done(now, answer, text)
		isEligible = m.delivery.Eligible()
		m.calls[string(verb)][string(answer)]++
		textIsNew, m.logged[verb] = text != "" && text != m.logged[verb], text
		if verb == vip.Check && answer != vip.Failed {
			m.checked = time.Now()
		}
	})
	if textIsNew && (answer == vip.Yes || answer == vip.Elsewhere) {
		m.log.Warn("the mover has a warning", "verb", verb, "warning", text)
	} else if textIsNew {
		m.log.Warn("the mover failed, will retry", "verb", verb, "error", text)
	}
	// Save a changed result, and repeat a save that has failed.
	if isEligible != wasEligible || atomicfile.Failed(m.lastCheck.file) {
		if err := m.lastCheck.set(isEligible); err != nil {
			m.log.Warn("cannot save the result of the mover's check", "error", err)
		}
	}
}

// awaitDrained waits until the cloud has stopped delivering the VIP to this gateway, for at most times.GiveUpAfter.
func (m *Mover) awaitDrained(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, m.times.GiveUpAfter)
	defer cancel()
	m.step(m.delivery.Stop) // tells it that the gateway is stopping, which makes the checks more frequent
	for {
		m.mu.Lock()
		// ok is false while the cloud may still deliver here. Otherwise the node may shut down without loss at drainedAt.
		drainedAt, ok := m.delivery.Drained()
		m.mu.Unlock()
		if ok && m.now() >= drainedAt {
			return
		}
		select {
		case <-ctx.Done():
			if !ok {
				m.log.Warn("stopping although the cloud may still deliver the VIP to this node")
			}
			return
		case <-time.After(m.times.FirstPause / 4):
		}
	}
}
