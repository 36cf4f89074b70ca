package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// wantedVIP returns the VIP of a line's new connections, or the zero Addr if they have the node's IP.
func (l line) wantedVIP(s Setup) netip.Addr {
	var pool cluster.PlannedRoute
	for _, vip := range s.vipsOf(l.pod, l.to, l.protocol) {
		if l.dialled.Is6() {
			vip = lab.Twin(vip)
		}
		pool.VIPs = append(pool.VIPs, vip)
	}
	return pool.VIPOf("default", editedPods[l.pod].Name)
}

// vipOf returns a source if it is a VIP, and the zero Addr for a node's.
func (r *editsRun) vipOf(source netip.Addr) netip.Addr {
	if slices.Contains(r.world.Options.VIPs, source) {
		return source
	}
	return netip.Addr{}
}

// followed returns an error unless a new connection of each line has the source of the current setup.
func (r *editsRun) followed(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, editEndsWithin/4) // a busy machine needs seconds for all lines
	defer cancel()
	errs := make([]error, len(r.lines))
	r.seen = make([]netip.Addr, len(r.lines))
	var calls sync.WaitGroup
	for i, l := range r.lines {
		calls.Go(func() {
			c := &call{line: l, habit: hangsUp, began: time.Now()}
			if err := c.talk(ctx, r.world.Lab, 0); err != nil {
				errs[i] = fmt.Errorf("%s: %w", c, err)
				return
			}
			got, want := c.state().sources[0], l.wantedVIP(r.setup)
			if r.seen[i] = r.vipOf(got); r.seen[i] != want {
				errs[i] = fmt.Errorf("%s has the source %s, and its VIP is %v", c, got, want)
			}
		})
	}
	calls.Wait()
	return firstOf(errs)
}

// noneHangs returns an error for each call that has had neither an error, nor an answer since the time.
func noneHangs(calls []*call, since time.Time) error {
	var errs []error
	for _, c := range calls {
		if s := c.state(); s.err == nil && s.answered.Before(since) {
			errs = append(errs, fmt.Errorf("%s hangs, with the sources %v", c, s.sources))
		}
	}
	return firstOf(errs)
}

// deselected returns the calls that must lose their VIP, because none of the routes that may have given it selects their pod in
// the last setup.
func (r *editsRun) deselected(calls []*call, setups []Setup) (doomed []*call) {
	for _, c := range calls {
		sources := c.state().sources
		if len(sources) == 0 || !r.vipOf(sources[0]).IsValid() {
			continue
		}
		selected := false
		for i := range c.routes {
			for _, s := range setups {
				route := s.routes[i]
				hasVIP := slices.Contains(r.site.inFamilies(route.vips...), sources[0])
				hasAddr := slices.ContainsFunc(route.destinations, func(d destination) bool { return d.cidr.Contains(c.to) })
				c.routes[i] = c.routes[i] || (s.selects(i, c.pod) && hasVIP && hasAddr)
			}
			selected = selected || (c.routes[i] && r.setup.selects(i, c.pod))
		}
		if !selected {
			doomed = append(doomed, c)
		}
	}
	return doomed
}

// noneKeepsItsVIP returns an error for each call that has had neither an error nor another source.
func noneKeepsItsVIP(calls []*call) error {
	var errs []error
	for _, c := range calls {
		if s := c.state(); s.err == nil && len(s.sources) == 1 {
			errs = append(errs, fmt.Errorf("%s keeps the source %s, although its pod is no longer selected", c, s.sources[0]))
		}
	}
	return firstOf(errs)
}

// judge returns an error if a call had a source that none of the setups gives it. If they all give it the same one, the
// call must not have been disturbed either.
func (r *editsRun) judge(c *call, setups []Setup, mayPause time.Duration) error {
	var wanted []netip.Addr
	for _, s := range setups {
		wanted = append(wanted, c.wantedVIP(s))
	}
	s := c.state()
	for _, source := range s.sources {
		if !slices.Contains(wanted, r.vipOf(source)) {
			return fmt.Errorf("%s had the source %s, and its VIPs were %v", c, source, wanted)
		}
	}
	if len(slices.Compact(wanted)) == 1 && (s.err != nil || s.pause > mayPause) {
		return fmt.Errorf("%s kept its source, but paused for %v and has the error %v", c, s.pause, s.err)
	}
	return nil
}

// firstOf joins a few of the errors that are not nil.
func firstOf(errs []error) error {
	const most = 6
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) > most {
		errs = append(errs[:most], fmt.Errorf("and %d more", len(errs)-most))
	}
	return errors.Join(errs...)
}

// compareWithNewSite removes Sallyport and its state, installs it again with the final routes, and compares the status.
// The start checks the sources of new connections.
func (r *editsRun) compareWithNewSite(ctx context.Context) error {
	w := r.world
	for _, c := range slices.Concat(r.kept...) {
		c.hangUp()
	}
	edited, err := r.statuses(ctx)
	if err != nil {
		return err
	}
	for _, p := range w.running() {
		err = errors.Join(err, p.Stop(), os.RemoveAll(w.StateDir(p.Role, p.Node)))
	}
	for j := 1; j <= workerNode; j++ {
		_, cleanupErr := w.Cleanup(j)
		err = errors.Join(err, cleanupErr)
	}
	if err != nil {
		return err
	}
	if err := r.start(ctx); err != nil {
		return err
	}
	return w.await(ctx, quietWithin, func() error {
		fresh, err := r.statuses(ctx)
		errs := []error{err}
		for fact := range edited {
			if !fresh[fact] {
				errs = append(errs, fmt.Errorf("only the edited site has %s", fact))
			}
		}
		for fact := range fresh {
			if !edited[fact] {
				errs = append(errs, fmt.Errorf("only the new site has %s", fact))
			}
		}
		return firstOf(errs)
	})
}

// statuses returns the routes, pods and problems of all programs. It leaves out the reports about connections that are
// older than their route, which the manual promises.
func (r *editsRun) statuses(ctx context.Context) (map[string]bool, error) {
	facts := map[string]bool{}
	for _, p := range r.world.running() {
		s, err := r.world.TypedStatus(ctx, p.Role, p.Node)
		if err != nil {
			return nil, err
		}
		add := func(fact ...any) { facts[fmt.Sprintf("%v at the %s of n%d", fact, p.Role, p.Node)] = true }
		for _, route := range s.Routes {
			add("the route", route.Name, route.VIP, route.VIPs, route.Pods, route.PodsByVIP)
		}
		for _, pod := range s.Pods {
			add("the pod", pod)
		}
		for _, problem := range s.Problems {
			if problem.Reason != cluster.WrongSource {
				add("the problem", problem)
			}
		}
	}
	return facts, nil
}
