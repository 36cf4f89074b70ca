package kube

import (
	"context"
	"log/slog"
	"sync"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/tools/cache"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// callbackServices watches the LoadBalancer Services that serve inbound connections to VIPs (callbacks), and their
// EndpointSlices. Most clusters have no callbacks, so some watches start only on demand:
//   - A gateway watches the Services from the start, and the EndpointSlices once a route has callbacks.
//   - An agent watches both once a pod of its node may connect to a VIP. It needs them only to DNAT such connections.
type callbackServices struct {
	client        *Client
	forAgent      bool
	needCallbacks func()        // closes needed; may be called repeatedly
	needed        chan struct{} // closed once callbacks are in use, which starts the remaining watches

	services *table[*objects.CallbackService] // nil for a Service of another loadBalancerClass
	slices   *table[objects.Endpoints]
}

func newCallbackServices(client *Client, forAgent bool, changed func()) *callbackServices {
	c := &callbackServices{client: client, forAgent: forAgent, needed: make(chan struct{})}
	c.needCallbacks = sync.OnceFunc(func() { close(c.needed) })
	c.services = newTable(string(cluster.KindService), changed, func(obj any) (*objects.CallbackService, field.ErrorList) {
		s, ours := objects.Service(obj.(*corev1.Service))
		if !ours {
			return nil, nil
		}
		return &s, nil
	})
	c.slices = newTable("EndpointSlice", changed, func(obj any) (objects.Endpoints, field.ErrorList) {
		return objects.EndpointSlice(obj.(*discoveryv1.EndpointSlice)), nil
	})
	c.slices.relevant = func(e objects.Endpoints) bool {
		return c.services.value(cache.NewObjectName(e.Namespace, e.Service)) != nil
	}
	return c
}

// run follows Services and EndpointSlices until the context ends.
func (c *callbackServices) run(ctx context.Context) {
	if c.forAgent {
		select {
		case <-ctx.Done():
			return
		case <-c.needed:
		}
	}
	var sliceWatch sync.WaitGroup
	defer sliceWatch.Wait()
	sliceWatch.Go(func() {
		select {
		case <-ctx.Done():
		case <-c.needed:
			follow(ctx, resource{
				client: c.client.slices, plural: "endpointslices", example: &discoveryv1.EndpointSlice{}, onForbidden: c.slices.markSynced,
			}, c.slices, c.client.watchErrors)
		}
	})
	followLoadBalancers(ctx, c.client, c.services, c.needed)
}

// followLoadBalancers watches the Services of type LoadBalancer until the context ends. It has two phases:
//   - Until needed is closed, no route has callbacks. Failures are not reported, and a Forbidden error ends the watch.
//   - Then the watch starts again, and reports failures. A Forbidden error now marks the table as complete, so that nothing waits
//     for Services that the service account may not read.
func followLoadBalancers[T any](ctx context.Context, client *Client, services *table[T], needed <-chan struct{}) {
	r := resource{
		client: client.core, plural: "services", example: &corev1.Service{},
		fields: fields.OneTermEqualSelector("spec.type", string(corev1.ServiceTypeLoadBalancer)).String(),
	}
	quietCtx, stop := context.WithCancel(ctx)
	r.onForbidden = stop
	go func() {
		defer stop()
		select {
		case <-quietCtx.Done():
		case <-needed:
		}
	}()
	follow(quietCtx, r, services, newWatchErrors(client.watchErrors.server, slog.New(slog.DiscardHandler)))
	select {
	case <-ctx.Done():
	case <-needed:
		r.onForbidden = services.markSynced
		follow(ctx, r, services, client.watchErrors)
	}
}

// values returns the Services with their ready pods, their Problems, and whether the result is complete. The caller sets need if
// a route has callbacks or, on an agent, if its pods may connect to a VIP. Until need has been true once, the result has no
// Services and counts as complete. From then on, it is complete once all Services and EndpointSlices have been read.
func (c *callbackServices) values(need bool) ([]cluster.Service, []cluster.Problem, bool) {
	if c == nil {
		return nil, nil, true
	}
	if need {
		c.needCallbacks()
	}
	services, _, servicesRead := c.services.values()
	var ours []objects.CallbackService
	for _, s := range services {
		if s != nil {
			ours = append(ours, *s)
		}
	}
	select {
	case <-c.needed:
	default:
		return nil, unservedProblems(ours), true
	}
	endpoints, _, slicesRead := c.slices.values()
	all, problems := objects.Services(ours, endpoints)
	if c.forAgent { // the gateways report them
		problems = nil
	}
	return all, problems, servicesRead && slicesRead
}

// unservedProblems returns a Problem for each Service of Sallyport's loadBalancerClass. It is used when no route has callbacks.
func unservedProblems(services []objects.CallbackService) (problems []cluster.Problem) {
	for _, s := range services {
		problems = append(problems, cluster.ServiceWithoutRoute.OnField(cluster.KindService.Named(s.Namespace+"/"+s.Name),
			"spec.loadBalancerClass",
			"no EgressRoute has callbacks: add spec.callbacks to the route whose VIP the Service should use"))
	}
	return problems
}
