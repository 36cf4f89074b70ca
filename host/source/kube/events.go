package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"log/slog"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventsv1 "k8s.io/api/events/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Limits on events: a few are posted each second, and a full queue drops the oldest.
const (
	eventsPerSecond, eventsBurst  = 5, 25
	maxQueuedEvents               = 1000
	eventTimeout                  = 10 * time.Second
	eventBackoff, maxEventBackoff = time.Second, 30 * time.Second
)

// Events posts events to the API server from its own goroutine. An event is named when it is queued, so posting it again after
// a lost response creates no duplicate.
type Events struct {
	client               rest.Interface
	controller, instance string
	log                  *slog.Logger
	budget               flowcontrol.RateLimiter
	loop                 *reconcile.Loop

	mu      sync.Mutex
	queue   []eventsv1.Event
	dropped int   // events lost to a full queue, and not logged yet
	latest  int64 // the last event's time, in microseconds
}

// NewEvents starts nothing. program and node identify the reporter in each event.
func NewEvents(c *Client, program, node string, log *slog.Logger) *Events {
	e := &Events{
		client: c.Routes(), controller: v1alpha1.Group + "/" + program, instance: node, log: log,
		budget: flowcontrol.NewTokenBucketRateLimiter(eventsPerSecond, eventsBurst),
	}
	e.loop = reconcile.New("events", log, e.postAll)
	e.loop.Debounce = 0
	e.loop.Retry = eventBackoff
	e.loop.MaxRetry = maxEventBackoff
	e.loop.Failure = "cannot create events, will retry"
	e.loop.FailureLevel = slog.LevelWarn
	return e
}

// Tell queues the events and returns at once. They are never deduplicated. Each name contains the event's time, as in
// Kubernetes' own events, because `kubectl get events` sorts by name.
func (e *Events) Tell(events []conditions.Event) {
	e.add(events, func(_ conditions.Event, at time.Time) uint64 { return uint64(at.UnixNano()) })
}

// tellOnce queues events that another gateway may post too. Each name is a hash of the content and of dedupKey, a string that
// all gateways compute alike. So the API server keeps only the first copy.
func (e *Events) tellOnce(events []conditions.Event, dedupKey string) {
	e.add(events, func(event conditions.Event, _ time.Time) uint64 {
		h := fnv.New64a()
		for _, part := range []string{event.Object.Kind, event.Object.UID, event.Reason, event.Note, dedupKey} {
			fmt.Fprintf(h, "%q", part)
		}
		return h.Sum64()
	})
}

// add queues the events, each with a later time than the one before. suffix returns the end of an event's name.
func (e *Events) add(events []conditions.Event, suffix func(conditions.Event, time.Time) uint64) {
	if len(events) == 0 {
		return
	}
	e.mu.Lock()
	if len(e.queue) == 0 { // otherwise the loop is posting, or waits to retry
		defer e.loop.Kick()
	}
	for _, event := range events {
		e.latest = max(e.latest+1, time.Now().UnixMicro())
		at := time.UnixMicro(e.latest)
		e.queue = append(e.queue, e.event(event, suffix(event, at), metav1.NewMicroTime(at)))
	}
	if over := len(e.queue) - maxQueuedEvents; over > 0 {
		e.queue = append([]eventsv1.Event(nil), e.queue[over:]...)
		e.dropped += over
	}
	e.mu.Unlock()
}

// event converts to an API Event. Events on objects without a namespace live in "default".
func (e *Events) event(event conditions.Event, suffix uint64, now metav1.MicroTime) eventsv1.Event {
	o := event.Object
	out := eventsv1.Event{
		TypeMeta: metav1.TypeMeta{APIVersion: eventsv1.SchemeGroupVersion.String(), Kind: "Event"},
		ObjectMeta: metav1.ObjectMeta{
			// An event's name may have 253 characters, and the object's name alone may be that long.
			Name:      fmt.Sprintf("%.230s.%016x", o.Name, suffix),
			Namespace: o.Namespace,
		},
		EventTime: now, ReportingController: e.controller, ReportingInstance: e.instance,
		Action: event.Action, Reason: event.Reason, Note: event.Note, Type: corev1.EventTypeNormal,
		Regarding: corev1.ObjectReference{
			APIVersion: "v1", Kind: o.Kind, Namespace: o.Namespace, Name: o.Name, UID: types.UID(o.UID),
		},
	}
	if o.Kind == v1alpha1.Kind {
		out.Regarding.APIVersion = v1alpha1.GroupVersion.String()
	}
	if out.Namespace == "" {
		out.Namespace = metav1.NamespaceDefault
	}
	if event.Warning {
		out.Type = corev1.EventTypeWarning
	}
	return out
}

// Run posts the queued events until the context ends. Events still queued then are lost.
func (e *Events) Run(ctx context.Context) { _ = e.loop.Run(ctx) }

func (e *Events) postAll(ctx context.Context) error {
	for event, ok := e.first(); ok; event, ok = e.first() {
		if err := e.budget.Wait(ctx); err != nil {
			return err
		}
		if err := e.post(ctx, event); err != nil {
			return err
		}
		e.done(event)
		e.loop.Recovered() // resets the backoff
	}
	return nil
}

func (e *Events) first() (eventsv1.Event, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dropped > 0 {
		e.log.Warn("events were dropped: the event queue is full", "events", e.dropped)
		e.dropped = 0
	}
	if len(e.queue) == 0 {
		return eventsv1.Event{}, false
	}
	return e.queue[0], true
}

// done removes the posted event from the head of the queue, unless an overflow has dropped it meanwhile.
func (e *Events) done(event eventsv1.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.queue) > 0 && e.queue[0].Name == event.Name && e.queue[0].Namespace == event.Namespace {
		e.queue = e.queue[1:]
	}
}

// post sends one event. It returns only an error that is worth a retry.
func (e *Events) post(ctx context.Context, event eventsv1.Event) error {
	body, err := json.Marshal(event)
	if err != nil {
		return fmt.Errorf("encode an event: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, eventTimeout)
	defer cancel()
	err = e.client.Post().AbsPath("/apis/events.k8s.io/v1/namespaces", event.Namespace, "events").
		SetHeader("Content-Type", "application/json").Body(body).
		Throttle(flowcontrol.NewFakeAlwaysRateLimiter()).MaxRetries(0).Do(ctx).Error()
	switch {
	case err == nil || apierrors.IsAlreadyExists(err):
		return nil
	case apierrors.IsForbidden(err):
		e.log.Error("creating an event is forbidden: allow this service account to create events.k8s.io events in the namespace",
			"namespace", event.Namespace, "object", event.Regarding.Name, "reason", event.Reason, "error", err)
		return nil
	case apierrors.IsNotFound(err) || apierrors.IsInvalid(err) || apierrors.IsBadRequest(err):
		e.log.Warn("the API server rejected an event", "namespace", event.Namespace, "object", event.Regarding.Name, "reason", event.Reason, "error", err)
		return nil
	}
	return fmt.Errorf("create event %s/%s: %w", event.Namespace, event.Name, err)
}
