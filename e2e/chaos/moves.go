package chaos

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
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
	To     string
	Term   uint64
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

func isLossOf(l loss, name string) bool { return l.From == name }

// changesIn returns the wanted changes of holder from the log of one gateway.
func changesIn(log []byte, name string, wanted func(loss, string) bool) (losses []loss) {
	for line := range bytes.Lines(log) {
		var l loss
		if bytes.Contains(line, []byte(`"holder changed"`)) && json.Unmarshal(line, &l) == nil && wanted(l, name) {
			losses = append(losses, l)
		}
	}
	return losses
}

func (w *world) losses() ([]loss, error) { return w.changes(isLossOf) }

// gains returns the starts of all tenures, the oldest first.
func (w *world) gains() ([]loss, error) {
	gains, err := w.changes(func(l loss, name string) bool { return l.To == name })
	slices.SortFunc(gains, func(a, b loss) int { return a.Time.Compare(b.Time) })
	return gains, err
}

// changes returns the wanted changes of holder from each gateway's log.
func (w *world) changes(wanted func(l loss, gateway string) bool) (all []loss, _ error) {
	for j := 1; j <= w.Options.Nodes; j++ {
		p, err := w.Program(lab.Gateway, j)
		if err != nil { // the node has never had a gateway
			continue
		}
		log, err := os.ReadFile(p.Log)
		if err != nil {
			return nil, err
		}
		all = append(all, changesIn(log, lab.NodeName(j), wanted)...)
	}
	return all, nil
}

// unmoved returns an error for each loss that nobody asked for. A witnessed stall excuses only a lease that ran out.
func (r *healthyRun) unmoved() error {
	losses, err := r.world.losses()
	gains, unread := r.world.gains()
	err = errors.Join(err, unread)
	r.excused = 0
	for _, l := range losses {
		if slices.ContainsFunc(r.asked, func(q request) bool { return q.covers(l) }) || r.isReturn(l, gains) {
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

// isReturn reports whether the loss is a handover on the way to the VIP's preferred node. Spreading may first even the
// VIPs out, while that node's gateway is not yet back for long enough.
func (r *healthyRun) isReturn(l loss, gains []loss) bool {
	if !r.site.Prefers || l.Reason != "handed over" {
		return false
	}
	preferred := lab.NodeName(r.site.preferred(l.VIP))
	later := slices.DeleteFunc(slices.Clone(gains), func(g loss) bool { return g.VIP != l.VIP || g.Term <= l.Term })
	return l.From != preferred && slices.ContainsFunc(later[:min(len(later), 2)], func(g loss) bool { return g.To == preferred })
}

// returned is the condition that each VIP is on its preferred node.
func (r *healthyRun) returned(ctx context.Context) func() error {
	return func() error {
		if !r.site.Prefers {
			return nil
		}
		for _, vip := range r.world.Options.VIPs {
			if j, _, err := r.world.holder(ctx, vip); j != r.site.preferred(vip) {
				return errors.Join(err, fmt.Errorf("%s is not on its preferred node", vip))
			}
		}
		return nil
	}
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
