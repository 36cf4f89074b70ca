package kube

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Limits on status writes. Each route is checked once a second, so it is written no more often, and a state that comes
// and goes in between is never written.
const (
	statusEvery = time.Second
	// changesPerSecond limits the writes of all routes together. Those that change only the number of pods have a lower limit
	// of their own: see countBudget.
	changesPerSecond = 50
	// statusTimeout limits one write.
	statusTimeout = 10 * time.Second
	// lastRoundTimeout is how long the last writes may delay the gateway's exit.
	lastRoundTimeout = 2 * time.Second
	// statusBackoff is the wait after a failure. It doubles up to maxStatusBackoff.
	statusBackoff, maxStatusBackoff = time.Second, 30 * time.Second
	// refusedRetryAfter is how long a route is skipped after the API server rejected its status as invalid.
	refusedRetryAfter = time.Minute
)

// Status writes what this gateway (one "replica") sees into the status of EgressRoutes, and records state changes as events.
//
// It runs in its own goroutine and fetches the newest state whenever it can write, so that nothing waits for it and
// nothing queues up while the API server is gone. Each write carries the resourceVersion that it is based on: the API
// server refuses a replica that is late or has lost the VIP meanwhile, and the replica decides again. (Server-side
// apply would not refuse it: all replicas are one field manager.)
type Status struct {
	client      rest.Interface
	routes      *table[*v1alpha1.EgressRoute]
	watchErrors *watchErrors
	events      *Events
	services    *serviceStatus
	log         *slog.Logger

	changes   flowcontrol.RateLimiter // limits the writes that change more than the number of pods
	counts    countBudget             // limits the other writes
	notBefore map[types.UID]time.Time // when a route whose status was invalid may be written again
	written   map[types.UID]time.Time // when each route's status was last written
}

// NewStatus starts nothing; Run also runs the events.
func NewStatus(c *Client, events *Events, log *slog.Logger) *Status {
	return &Status{
		client: c.Routes(), events: events, services: newServiceStatus(c, events, log), log: log, watchErrors: c.watchErrors,
		routes: newTable(v1alpha1.Kind, func() {}, func(obj any) (*v1alpha1.EgressRoute, field.ErrorList) {
			r := obj.(*v1alpha1.EgressRoute)
			r.ManagedFields = nil // often the larger part
			return r, nil
		}),
		changes:   flowcontrol.NewTokenBucketRateLimiter(changesPerSecond, changesPerSecond),
		notBefore: map[types.UID]time.Time{}, written: map[types.UID]time.Time{},
	}
}

// Run writes statuses and posts events until the context ends. observe returns the replica's current state.
func (s *Status) Run(ctx context.Context, observe func() conditions.ReplicaState) {
	var others sync.WaitGroup
	defer others.Wait()
	others.Go(func() {
		follow(ctx, resource{client: s.client, plural: v1alpha1.Plural, example: &v1alpha1.EgressRoute{}}, s.routes, s.watchErrors)
	})
	others.Go(func() { s.events.Run(ctx) })
	others.Go(func() { s.services.run(ctx) })
	others.Go(func() { s.repeat(ctx, func() error { return s.services.writeAll(ctx, observe) }) })
	s.repeat(ctx, func() error { return s.writeAll(ctx, observe) })
	if len(observe().Abandoned) > 0 {
		// This gateway stops, and leaves VIPs without a holder. No other gateway may be left to report that, so write once
		// more.
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), lastRoundTimeout)
		defer cancel()
		if err := s.writeAll(last, observe); err != nil {
			s.log.Warn("cannot record that the routes have no holder", "error", err)
		}
	}
}

// repeat calls writeAll every statusEvery until the context ends, and backs off after a failure.
func (s *Status) repeat(ctx context.Context, writeAll func() error) {
	loop := reconcile.New("status", s.log, func(context.Context) error { return writeAll() })
	loop.Debounce = 0
	loop.Resync = statusEvery
	loop.Retry = statusBackoff
	loop.MaxRetry = maxStatusBackoff
	loop.Failure = "cannot write a status, will retry"
	loop.FailureLevel = slog.LevelWarn
	_ = loop.RunNow(ctx) // it only ends with the context
}

// writeAll writes the statuses that differ. Those that differ only in the number of pods come last, the longest unwritten first. An
// error that concerns one route is only logged. writeAll stops at, and returns, an error that would hit every route.
func (s *Status) writeAll(ctx context.Context, observe func() conditions.ReplicaState) error {
	all, _, synced := s.routes.values()
	if !synced {
		return nil
	}
	now := time.Now()
	objects, seen := map[string]*v1alpha1.EgressRoute{}, map[types.UID]bool{}
	var routes []conditions.Route
	for _, r := range all {
		seen[r.UID] = true
		if len(r.Spec.Callbacks) > 0 {
			s.services.markCallbacksNeeded() // from now on, a failure to read Services is reported
		}
		if now.Before(s.notBefore[r.UID]) {
			continue
		}
		objects[r.Name] = r
		routes = append(routes, toReport(r))
	}
	for _, times := range []map[types.UID]time.Time{s.notBefore, s.written} {
		for uid := range times {
			if !seen[uid] {
				delete(times, uid)
			}
		}
	}
	state := observe()
	changes := conditions.Changes(state, routes, now.UTC().Truncate(time.Second))
	slices.SortStableFunc(changes, func(a, b conditions.Change) int {
		switch {
		case b.OnlyPodCount && !a.OnlyPodCount:
			return -1
		case a.OnlyPodCount && !b.OnlyPodCount:
			return 1
		}
		return s.written[types.UID(a.Route.UID)].Compare(s.written[types.UID(b.Route.UID)])
	})
	for _, change := range changes {
		switch {
		case !change.OnlyPodCount:
			if err := s.changes.Wait(ctx); err != nil {
				return err
			}
		case !s.counts.take(time.Now(), state.Nodes):
			return nil // the next round has a newer count
		}
		// A round can take long, and another replica may have become the route's writer meanwhile.
		if !observe().IsWriterOf(change.Route, time.Now()) {
			continue
		}
		if err := s.write(ctx, objects[change.Route.Name], change); err != nil {
			return err
		}
	}
	return nil
}

// write patches one route's status. It returns only an error that would hit the other routes too.
func (s *Status) write(ctx context.Context, r *v1alpha1.EgressRoute, change conditions.Change) error {
	body, err := json.Marshal(patchOf(r, change.Status))
	if err != nil {
		return fmt.Errorf("encode the status of EgressRoute %s: %w", r.Name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var after v1alpha1.EgressRoute
	// The client's rate limit and retries are turned off: writeAll limits the rate, and its next round retries with a newer state.
	err = s.client.Patch(types.MergePatchType).Resource(v1alpha1.Plural).Name(r.Name).SubResource("status").
		Body(body).Throttle(flowcontrol.NewFakeAlwaysRateLimiter()).MaxRetries(0).Do(ctx).Into(&after)
	now := time.Now()
	switch {
	case err == nil:
		s.written[r.UID] = now
		s.events.tellOnce(change.Events, after.ResourceVersion) // the version is the key against duplicate events
	case apierrors.IsConflict(err) || apierrors.IsNotFound(err): // the watch delivers the current version
		s.log.Debug("the route has changed, recomputing its status", "route", r.Name, "error", err)
	case apierrors.IsInvalid(err) || apierrors.IsBadRequest(err):
		s.log.Error("the API server rejected a status: check that the CRD and Sallyport have the same version", "route", r.Name, "error", err)
		s.notBefore[r.UID] = now.Add(refusedRetryAfter)
	case apierrors.IsForbidden(err):
		return fmt.Errorf("write the status of EgressRoute %s: %w: allow this service account to patch egressroutes/status", r.Name, err)
	default:
		return fmt.Errorf("write the status of EgressRoute %s: %w", r.Name, err)
	}
	return nil
}

// toReport converts the route to the type of package conditions.
func toReport(r *v1alpha1.EgressRoute) conditions.Route {
	out := conditions.Route{
		Name: r.Name, UID: string(r.UID), Generation: r.Generation,
		Status: conditions.Status{Holder: r.Status.Holder, Pods: int(r.Status.Pods), ObservedGeneration: r.Status.ObservedGeneration},
	}
	for _, text := range append([]v1alpha1.VIP{v1alpha1.VIP(r.Spec.VIP)}, r.Spec.VIPs...) {
		if vip, err := netip.ParseAddr(string(text)); err == nil {
			out.VIPs = append(out.VIPs, vip)
		}
	}
	out.VIPs = cluster.SortedAddrs(out.VIPs)
	var wrong []string
	for _, err := range v1alpha1.Validate(r) {
		wrong = append(wrong, err.Error())
	}
	out.Invalid = strings.Join(wrong, "; ")
	for _, c := range r.Status.Conditions {
		condition := conditions.Condition{
			Status: conditions.Verdict(c.Status), Reason: c.Reason, Message: c.Message,
			Since: c.LastTransitionTime.UTC(), ObservedGeneration: c.ObservedGeneration,
		}
		switch c.Type {
		case v1alpha1.Accepted:
			out.Status.Accepted = condition
		case v1alpha1.Programmed:
			out.Status.Programmed = condition
		case v1alpha1.Ready:
			out.Status.Ready = condition
		case v1alpha1.Dropping:
			out.Status.Dropping = condition
		}
	}
	return out
}

// patch is a JSON merge patch (RFC 7386) of a status. Empty fields must be sent too, or their old values would stay.
type patch struct {
	Metadata struct {
		UID             types.UID `json:"uid"`
		ResourceVersion string    `json:"resourceVersion"`
	} `json:"metadata"`
	Status struct {
		Conditions         []metav1.Condition `json:"conditions"`
		Holder             string             `json:"holder"`
		Pods               int                `json:"pods"`
		ObservedGeneration int64              `json:"observedGeneration"`
	} `json:"status"`
}

// patchOf returns the patch that sets the status. It keeps the conditions that others have added.
func patchOf(r *v1alpha1.EgressRoute, to conditions.Status) patch {
	var p patch
	p.Metadata.UID, p.Metadata.ResourceVersion = r.UID, r.ResourceVersion
	p.Status.Holder, p.Status.Pods, p.Status.ObservedGeneration = to.Holder, to.Pods, to.ObservedGeneration
	p.Status.Conditions = slices.Clone(r.Status.Conditions)
	set := func(name string, c conditions.Condition) {
		condition := metav1.Condition{
			Type: name, Status: metav1.ConditionStatus(c.Status), Reason: c.Reason, Message: c.Message,
			LastTransitionTime: metav1.NewTime(c.Since), ObservedGeneration: c.ObservedGeneration,
		}
		p.Status.Conditions = slices.DeleteFunc(p.Status.Conditions, func(c metav1.Condition) bool { return c.Type == name })
		if c.Status != "" {
			p.Status.Conditions = append(p.Status.Conditions, condition)
		}
	}
	set(v1alpha1.Accepted, to.Accepted)
	set(v1alpha1.Programmed, to.Programmed)
	set(v1alpha1.Ready, to.Ready)
	set(v1alpha1.Dropping, to.Dropping)
	slices.SortStableFunc(p.Status.Conditions, func(a, b metav1.Condition) int { return cmp.Compare(a.Type, b.Type) })
	return p
}
