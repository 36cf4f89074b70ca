package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status/conditions"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// unreadyWithin is how long a route may drop all traffic and be Ready. A firewall takes longest: 8.5 s of drops tell it
	// from one denied connection, and the reading, the write and this oracle each add up to a second.
	unreadyWithin = 12 * time.Second
	// readyWithin is how long a route may carry all traffic and say that it drops it.
	readyWithin = 25 * time.Second
	// outageWatched is how long an outage lasts at least. It covers the moves of a VIP that tries each gateway.
	outageWatched = 30 * time.Second
	tryEvery      = 500 * time.Millisecond
)

// conditionOracle is the third oracle: a route's condition Ready agrees with its traffic, at every moment of a run.
type conditionOracle struct {
	api     *api
	out     io.Writer
	stop    func()
	running sync.WaitGroup
	// workerFails excuses the pool, which also has pods on other nodes.
	workerFails atomic.Bool

	mu     sync.Mutex
	routes map[string]*observed
	failed error
}

// observed is what the worker's pods have seen of a route. The pool uses all pinned routes' VIPs, so it gets all their results.
type observed struct {
	answered      time.Time
	lost          time.Time
	droppingSince time.Time // zero if the last connection was answered
	ready         metav1.Condition
	// doubted is when the route was first seen Ready after unreadyWithin. The next connection decides, because the
	// gateways can see the end of a fault before a connection has tried it.
	doubted time.Time
}

// watchConditions starts an API server for the gateways. Call it before they start.
func watchConditions(ctx context.Context, l *lab.Lab, out io.Writer) (*conditionOracle, error) {
	a, err := startAPI(ctx, l, out)
	if err != nil {
		return nil, err
	}
	return &conditionOracle{api: a, out: out, stop: func() {}, routes: map[string]*observed{}}, nil
}

// begin starts the traffic and its judge. Call it once the pods are steered.
func (c *conditionOracle) begin(ctx context.Context, site Site) {
	ctx, c.stop = context.WithCancel(ctx)
	repeat := func(do func(context.Context)) { c.running.Go(func() { reconcile.Every(ctx, tryEvery, do) }) }
	for i := range site.vips() {
		for _, partner := range site.inFamilies(lab.PartnerAddr) {
			repeat(func(context.Context) { c.try(pinned(i), partner) })
		}
	}
	repeat(func(ctx context.Context) {
		err := errors.Join(c.api.follow(ctx), c.judge(ctx))
		c.mu.Lock()
		defer c.mu.Unlock()
		c.failed = cmp.Or(c.failed, err)
	})
}

func (c *conditionOracle) close() error {
	c.stop()
	c.running.Wait()
	return c.api.close()
}

func (c *conditionOracle) try(pod string, partner netip.Addr) {
	began := time.Now()
	_, err := c.api.lab.SeenAs(pod, partner, tryEvery)
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, route := range []string{pod, "pool"} {
		o := cmp.Or(c.routes[route], &observed{lost: began})
		c.routes[route] = o
		if err != nil {
			o.lost = time.Now()
		}
		if err == nil || (route == "pool" && c.workerFails.Load()) {
			o.answered = time.Now()
			o.droppingSince = time.Time{}
			o.doubted = time.Time{}
		} else if o.droppingSince.IsZero() && began.After(o.answered) {
			o.droppingSince = began
		}
		if !o.doubted.IsZero() && began.After(o.doubted) {
			c.failed = cmp.Or(c.failed, violated("EgressRoute %s was Ready at %s, but has dropped all traffic since %s", route, clock(o.doubted), clock(o.droppingSince)))
		}
	}
}

func (c *conditionOracle) judge(ctx context.Context) error {
	asked := time.Now()
	list, err := c.api.client.Resource(v1alpha1.GroupVersion.WithResource(v1alpha1.Plural)).List(ctx, metav1.ListOptions{})
	var routes v1alpha1.EgressRouteList
	if err == nil {
		err = runtime.DefaultUnstructuredConverter.FromUnstructured(list.UnstructuredContent(), &routes)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range routes.Items {
		o := c.routes[r.Name]
		ready := meta.FindStatusCondition(r.Status.Conditions, v1alpha1.Ready)
		if o == nil || ready == nil {
			continue
		}
		dropping := max(0, asked.Sub(cmp.Or(o.droppingSince, asked)))
		if ready.Reason != o.ready.Reason {
			fmt.Fprintf(c.out, "             %s: Ready is %s after %.1f s without traffic: %.200s\n", r.Name, ready.Status, dropping.Seconds(), ready.Message)
		}
		o.ready = *ready
		if ready.Status == metav1.ConditionTrue && dropping > unreadyWithin {
			o.doubted = cmp.Or(o.doubted, time.Now())
		}
		if ready.Reason == conditions.TrafficDropped && asked.Sub(o.lost) > readyWithin {
			err = errors.Join(err, violated("EgressRoute %s has carried all traffic since %s, but says: %s", r.Name, clock(o.lost), ready.Message))
		}
	}
	return err
}

// err returns the first violation. A run without this oracle has none.
func (c *conditionOracle) err() error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.failed
}

// allReady returns an error for a route that is not Ready.
func (c *conditionOracle) allReady() error {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, o := range c.routes {
		if o.ready.Status != metav1.ConditionTrue {
			return fmt.Errorf("EgressRoute %s is not Ready: %s", name, o.ready.Message)
		}
	}
	return nil
}
