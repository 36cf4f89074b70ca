package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
)

// Options of a run.
type Options struct {
	Plan
	// Duration after which no further step begins.
	Duration time.Duration
	// First is the number of the first step that is carried out; 0 and 1: all are.
	First int
	// Last is the number of the last step; 0: only Duration ends the run.
	Last int
	// Lasting draws a site, and faults that stay for several turns, instead of short faults in one configuration.
	Lasting bool
	// Conditions gives the gateways of a lasting run an API server, and judges the routes' conditions.
	Conditions bool
	// Outages replaces the story of a lasting run: each trouble in turn strikes all gateways at once.
	Outages bool
	// Healthy draws a site without faults, harmless oddities and routine work. Duration, First and Last do not apply.
	Healthy bool
	// Contained draws one lasting flaw of one tenant, and watches another tenant. Duration, First and Last do not apply.
	Contained bool
	// Edits draws edits of routes under traffic. Last is their number of chapters, and Duration and First do not apply.
	Edits bool
	// Leaks draws events of a cluster's life, and captures at the partner. Last is their number, and Duration and First do not apply.
	Leaks bool
	// SecondRouter gives a site's first VIP its own router, and adds a VIP on a tenant's network. No seed draws that.
	SecondRouter bool
	// Oddities replace those that a healthy run draws. See DayOf.
	Oddities []string
	// From is the program of an earlier release. A healthy run then begins with an upgrade from it.
	From string
	// Timing of the gateways. If it is empty, a healthy run draws one, and other runs use the default.
	Timing string
	// Reports is the folder for what one wants to see of a violation; a run has one of its
	// seed in it.
	Reports string
	// Lab to run it in; VIPs and nodes are chaos's own.
	Lab lab.Options
	// Out is told what happens.
	Out io.Writer
}

// Run breaks a lab until the time is over, and gives what did not hold.
func Run(ctx context.Context, o Options) (err error) {
	if o.Healthy {
		return runHealthy(ctx, o)
	}
	if o.Contained {
		return runContained(ctx, o)
	}
	if o.Leaks {
		return runLeaks(ctx, o)
	}
	if o.Edits {
		return runEdits(ctx, o)
	}
	o.Timing = cmp.Or(o.Timing, "default")
	o.Lab.GatewayArgs = append(o.Lab.GatewayArgs, "--timing", o.Timing)
	if o.Lasting {
		return runLasting(ctx, o)
	}
	o.Lab.Starvable = o.MemoryPressure
	began := time.Now()
	w, err := build(ctx, o.Lab, o.Plan)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	r := &run{Options: o, world: w, began: began, checked: began}
	if r.witness, err = witness.Start(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.witness.Stop()) }()
	if o.Lab.Routed {
		moving, stop := context.WithCancel(ctx)
		var mover sync.WaitGroup
		mover.Go(func() { w.moveRoutes(moving, o.Seed) })
		defer func() {
			stop()
			mover.Wait()
			r.say("the routes were moved %d times", w.router.moves)
		}()
	}
	var auditor *auditor
	if o.Audit {
		if auditor, err = startAuditor(w); err != nil {
			return err
		}
		defer auditor.stop()
	}
	r.say("everything runs; seed %d, timing %s", o.Seed, o.Timing)
	for s := range o.Steps() {
		if s.Number < o.First {
			continue
		}
		if r.endsBefore(s.Number) || ctx.Err() != nil {
			break
		}
		if o.Audit { // a step may end a node's clients
			auditor.noteClaims()
		}
		if err := r.step(ctx, s); err != nil {
			return r.report(s, err)
		}
		r.steps++
	}
	if o.Audit {
		summary, err := auditor.judge(ctx)
		if err != nil {
			return r.report(r.now, err)
		}
		r.say("%s", summary)
	}
	if err := r.spreadOut(ctx); err != nil {
		return r.report(r.now, err)
	}
	r.say("%d steps, all held but for %d times connections lost where several faults met; %d words for a VIP came late (seed %d)",
		r.steps, r.lost, r.late, o.Seed)
	return ctx.Err()
}

// run is what was done so far.
type run struct {
	Options
	world   *world
	witness *witness.W
	began   time.Time
	checked time.Time // until when everything was looked at
	now     Step
	steps   int
	lost    int
	late    int   // words of who had ceased to hold
	booted  []int // nodes, in this step
	history []string
}

func (r *run) endsBefore(step int) bool {
	return time.Since(r.began) > r.Duration || (r.Last > 0 && step > r.Last)
}

func (r *run) say(format string, args ...any) {
	line := fmt.Sprintf("[%6.1f s] %s", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...))
	r.history = append(r.history, clock(time.Now())+" "+line)
	fmt.Fprintln(r.Out, line)
}

// step strikes, waits, repairs, and looks at everything after each.
func (r *run) step(ctx context.Context, s Step) error {
	w := r.world
	r.now, r.booted = s, nil
	w.focus = map[bool]netip.Addr{false: tcpVIP, true: udpVIP}[s.OfUDP]
	relieve, err := w.starve(ctx, s)
	if err != nil {
		return err
	}
	at, err := w.places(ctx)
	if err != nil {
		return err
	}
	r.say("%s; n%d holds", s, at[Holder])
	repairs := []func() error{relieve}
	for _, f := range s.Faults {
		repair, err := w.strike(ctx, f, at)
		if err != nil {
			return fmt.Errorf("%s: %w", f, err)
		}
		repairs = append(repairs, repair)
		if f.Kind == PowerCut {
			r.booted = append(r.booted, at[f.Role])
		}
	}
	struck := time.Now()
	if err := w.avoid(s.Faults, at); err != nil {
		return err
	}
	if s.Await && len(s.Reach()) > 0 {
		if err := r.awaitTraffic(ctx, at); err != nil {
			return err
		}
		r.say("  traffic back %.1f s after it", time.Since(struck).Seconds())
	}
	if err := r.check(); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(s.Hold): // how long it lasts is the fault
	}
	if s.Single() && slices.Contains(groupKinds, s.Faults[0].Kind) { // their harm would come late
		if err := r.awaitTraffic(ctx, at); err != nil {
			return err
		}
	}
	if err := r.checkSilence(struck, at); err != nil {
		return err
	}
	for _, repair := range repairs {
		if err := repair(); err != nil {
			return fmt.Errorf("end what was done: %w", err)
		}
	}
	repaired := time.Now()
	if err := w.Heal(); err != nil {
		return err
	}
	if err := w.whole(ctx, r.kept); err != nil {
		return fmt.Errorf("all faults have ended, but not all is well: %w", err)
	}
	r.say("  whole %.1f s after its end", time.Since(repaired).Seconds())
	return errors.Join(w.avoid(nil, at), r.check())
}

// awaitTraffic waits for the traffic of the nodes that the step's only fault leaves in reach.
func (r *run) awaitTraffic(ctx context.Context, at map[Role]int) error {
	w := r.world
	nodes := slices.DeleteFunc(slices.Clone(w.Options.GatewayNodes), func(j int) bool {
		return slices.ContainsFunc(Roles, func(role Role) bool { return at[role] == j && !slices.Contains(r.now.Reach(), role) })
	})
	conditions := []func() error{w.flows(r.kept, nodes...)}
	if r.now.Await && r.now.Faults[0].Kind == LoseLabel {
		conditions = slices.Insert(conditions, 0, w.placed(ctx), w.separate)
	}
	if err := w.await(ctx, backWithin, conditions...); err != nil {
		return fmt.Errorf("a quorum is whole, but traffic is not back while the fault lasts: %w", err)
	}
	return nil
}

// report writes what is to be seen of a violation.
func (r *run) report(s fmt.Stringer, err error) error {
	if errors.Is(err, context.Canceled) {
		return err
	}
	r.say("VIOLATED in %s: %v", s, err)
	dir := filepath.Join(r.Reports, fmt.Sprintf("chaos-%d", r.Seed))
	failed := errors.Join(r.world.WriteReport(dir), r.writeARP(filepath.Join(dir, "arp.txt")), os.WriteFile(filepath.Join(dir, "history.txt"), []byte(strings.Join(r.history, "\n")+"\n"), 0o644))
	mode := map[bool]string{true: " ROUTED=1"}[r.Lab.Routed] + map[bool]string{true: " LASTING=1"}[r.Lasting] + map[bool]string{true: " CONTAINED=1"}[r.Contained]
	if r.Healthy {
		mode = fmt.Sprintf(" HEALTHY=1 ODDITIES=%s FROM=%s", strings.Join(r.Oddities, ","), r.From)
	}
	if r.Edits {
		mode = fmt.Sprintf(" EDITS=1 LAST=%d", r.Last)
	}
	if r.Leaks {
		mode = fmt.Sprintf(" LEAKS=1 LAST=%d", r.Last)
	}
	if r.Audit {
		mode += " AUDIT=1"
	}
	if r.Groups {
		mode += " GROUPS=1"
	}
	if len(r.Lab.Outside) > 0 || r.MemoryPressure || r.SecondRouter || r.Conditions || r.Outages {
		mode += ", with the same --outside, --memory-pressure, --second-router, --conditions or --outages added to the command that it prints"
	}
	last := r.history[max(0, len(r.history)-12):]
	return errors.Join(fmt.Errorf("seed %d, %s, at %s: %w\n\nthe last of what was done:\n%s\n\nrules, connections and logs of all nodes: %s\nagain: make chaos SEED=%d DURATION=%s TIMING=%s%s",
		r.Seed, s, clock(time.Now()), err, strings.Join(last, "\n"), dir, r.Seed, r.Duration, r.Timing, mode), failed)
}

// writeARP lists who spoke for the VIPs in the last minute.
func (r *run) writeARP(path string) error {
	if r.world.arp == nil { // its requests would teach the router, and so hide lasting faults
		return nil
	}
	var b strings.Builder
	for _, vip := range r.world.Options.VIPs {
		for _, u := range r.world.arp.Utterances(vip) {
			if time.Since(u.At) < time.Minute {
				fmt.Fprintf(&b, "%s %s n%d", clock(u.At), u.VIP, u.Node)
				if u.Answer {
					fmt.Fprintf(&b, " asked %s", clock(u.Asked))
				}
				b.WriteString("\n")
			}
		}
	}
	return os.WriteFile(path, []byte(b.String()), 0o644)
}
