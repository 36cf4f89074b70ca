package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
	"github.com/sallyport/sallyport/host/status/conditions"
)

// repeatEventsEvery is how often the events of a Service's lasting problems are posted again: the API server keeps
// events for an hour.
const repeatEventsEvery = 50 * time.Minute

// serviceStatus writes the VIPs that serve each LoadBalancer Service into its status.loadBalancer.ingress, and posts its
// problems as events. It is the counterpart of Status, which writes the status of EgressRoutes.
type serviceStatus struct {
	client              *Client
	events              *Events
	log                 *slog.Logger
	markCallbacksNeeded func()        // closes callbacksNeeded
	callbacksNeeded     chan struct{} // closed once a route allows inbound connections (callbacks); see run

	services *table[*service] // the LoadBalancer Services; nil for one of another loadBalancerClass
	// Time is divided into periods of repeatEventsEvery, and an event is posted once in each. lastEvents were posted in the
	// current period. An event's name is a hash of its content and the period (Events.tellOnce). The periods follow the wall
	// clock, so all gateways compute the same name, and the API server keeps only one copy.
	lastEvents []conditions.Event
	period     string // the start of the current period
}

// service is the part of a Service that its status is computed from.
type service struct {
	conditions.Service
	resourceVersion string
}

func newServiceStatus(client *Client, events *Events, log *slog.Logger) *serviceStatus {
	a := &serviceStatus{client: client, events: events, log: log, callbacksNeeded: make(chan struct{})}
	a.markCallbacksNeeded = sync.OnceFunc(func() { close(a.callbacksNeeded) })
	a.services = newTable(string(cluster.KindService), func() {}, func(obj any) (*service, field.ErrorList) {
		s := obj.(*corev1.Service)
		if _, ours := objects.Service(s); !ours {
			return nil, nil
		}
		out := &service{Service: conditions.Service{Namespace: s.Namespace, Name: s.Name, UID: string(s.UID)}, resourceVersion: s.ResourceVersion}
		for _, in := range s.Status.LoadBalancer.Ingress {
			addr, err := netip.ParseAddr(in.IP)
			if err != nil || in.IPMode == nil || *in.IPMode != corev1.LoadBalancerIPModeProxy {
				addr = netip.Addr{} // not in the form that Sallyport writes, so the status will differ and be rewritten
			}
			out.VIPs = append(out.VIPs, addr)
		}
		return out, nil
	})
	return a
}

// run follows the Services until the context ends. It does so even while no route has callbacks: the last such route may have
// been deleted while no gateway ran, and the Services' status would then list the VIPs for ever. But it reports watch errors only
// once callbacksNeeded is closed.
func (a *serviceStatus) run(ctx context.Context) {
	followLoadBalancers(ctx, a.client, a.services, a.callbacksNeeded)
}

// writeAll writes the statuses that differ from the wanted ones. observe returns the gateway's current state. A Service that
// has changed or gone meanwhile is skipped. Any other error would hit every Service, so writeAll stops and returns it.
func (a *serviceStatus) writeAll(ctx context.Context, observe func() conditions.ReplicaState) error {
	all, _, read := a.services.values()
	if !read {
		return nil
	}
	var services []conditions.Service
	versions := map[string]string{}
	for _, s := range all {
		if s != nil {
			services = append(services, s.Service)
			versions[s.UID] = s.resourceVersion
		}
	}
	if len(services) == 0 {
		return nil
	}
	changes, events := conditions.Services(observe(), services)
	if now := time.Now().UTC().Truncate(repeatEventsEvery).String(); now != a.period {
		a.lastEvents, a.period = nil, now
	}
	a.events.tellOnce(conditions.AddedEvents(a.lastEvents, events), a.period)
	a.lastEvents = events
	for _, change := range changes {
		if err := a.write(ctx, change, versions[change.Service.UID]); err != nil {
			return err
		}
	}
	return nil
}

func (a *serviceStatus) write(ctx context.Context, change conditions.ServiceChange, version string) error {
	s := change.Service
	// With ipMode VIP, the default, kube-proxy would treat the address as local on every node.
	proxy := corev1.LoadBalancerIPModeProxy
	ingress := []corev1.LoadBalancerIngress{}
	for _, vip := range change.VIPs {
		ingress = append(ingress, corev1.LoadBalancerIngress{IP: vip.String(), IPMode: &proxy})
	}
	body, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"uid": s.UID, "resourceVersion": version},
		"status":   map[string]any{"loadBalancer": map[string]any{"ingress": ingress}},
	})
	if err != nil {
		return fmt.Errorf("encode the status of Service %s/%s: %w", s.Namespace, s.Name, err)
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	err = a.client.core.Patch(types.MergePatchType).Namespace(s.Namespace).Resource("services").Name(s.Name).SubResource("status").
		Body(body).MaxRetries(0).Do(ctx).Error()
	switch {
	case apierrors.IsConflict(err) || apierrors.IsNotFound(err): // the watch delivers the current version
		a.log.Debug("the Service has changed, recomputing its status", "service", s.Namespace+"/"+s.Name, "error", err)
	case apierrors.IsForbidden(err):
		return fmt.Errorf("write the status of Service %s/%s: %w: allow this service account to patch services/status", s.Namespace, s.Name, err)
	case err != nil:
		return fmt.Errorf("write the status of Service %s/%s: %w", s.Namespace, s.Name, err)
	}
	return nil
}
