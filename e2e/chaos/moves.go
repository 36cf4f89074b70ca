package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// No VIP moves unasked. The gateways' logs are the record, because polling would miss a VIP that moves and returns.

// A loss is the end of a gateway's tenure of a VIP.
type loss struct {
	Time   time.Time
	VIP    netip.Addr
	From   string
	Reason string
}

// A request is a span of time in which the operator asks a gateway to give up some VIPs.
type request struct {
	node     int
	vips     []netip.Addr
	from, to time.Time
}

func (q request) covers(l loss) bool {
	return l.From == lab.NodeName(q.node) && slices.Contains(q.vips, l.VIP) && !l.Time.Before(q.from) && !l.Time.After(q.to)
}

// ask records that node j may lose the VIPs during a command.
func (r *healthyRun) ask(j int, vips []netip.Addr, command func() error) error {
	from := time.Now()
	err := command()
	r.asked = append(r.asked, request{j, vips, from, time.Now()})
	return err
}

// lossesIn returns a gateway's own losses from its log.
func lossesIn(log []byte, name string) (losses []loss) {
	for line := range bytes.Lines(log) {
		var l loss
		if bytes.Contains(line, []byte(`"holder changed"`)) && json.Unmarshal(line, &l) == nil && l.From == name {
			losses = append(losses, l)
		}
	}
	return losses
}

func (w *world) losses() (all []loss, _ error) {
	for j := 1; j <= w.Options.Nodes; j++ {
		p, err := w.Program(lab.Gateway, j)
		if err != nil { // the node has never had a gateway
			continue
		}
		log, err := os.ReadFile(p.Log)
		if err != nil {
			return nil, err
		}
		all = append(all, lossesIn(log, lab.NodeName(j))...)
	}
	return all, nil
}

// unmoved returns an error for each loss that nobody asked for. A witnessed stall excuses only a lease that ran out.
func (r *healthyRun) unmoved() error {
	losses, err := r.world.losses()
	r.excused = 0
	for _, l := range losses {
		if slices.ContainsFunc(r.asked, func(q request) bool { return q.covers(l) }) {
			continue
		}
		if stall, enough := r.stallBefore(l); enough {
			r.excused++
		} else {
			err = errors.Join(err, violated("%s has lost %s unasked at %s (%s), after a stall of %s", l.From, l.VIP, clock(l.Time), l.Reason, stall))
		}
	}
	return err
}

// stallBefore returns how long the machine stood still just before a loss, and whether that explains the loss.
func (r *healthyRun) stallBefore(l loss) (stall time.Duration, enough bool) {
	ending := r.world.LeaseEndingStall()
	// With several CPUs, the lease can end while the stall of the voters' CPU lasts.
	stall = r.witness.Within(l.Time.Add(-3*ending), l.Time.Add(ending))
	return stall, (l.Reason == "its lease ran out" || l.Reason == "nothing ran for a lease or more") && stall >= ending
}

// outsideElections runs a check of the tools. They rightly report an election, so the check may wait after an excused one.
func (r *healthyRun) outsideElections(ctx context.Context, check func(context.Context) error) error {
	since := time.Now().Add(-glanceEvery)
	found := check(ctx)
	if found == nil {
		return nil
	}
	losses, err := r.world.losses()
	for _, l := range losses {
		if _, enough := r.stallBefore(l); enough && l.Time.After(since) {
			return lab.AwaitEvery(ctx, time.Second, quietWithin, func() error { return check(ctx) })
		}
	}
	return errors.Join(found, err)
}
