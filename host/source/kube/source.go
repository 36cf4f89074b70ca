package kube

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// gatherFor is how long the source waits for events that belong to one change, such as a pod and its namespace.
	gatherFor = 2 * time.Millisecond
	// minViewInterval is the minimum time between two views. Many pods come and go at once, and a view of thousands of pods
	// takes milliseconds to build and to apply.
	minViewInterval = 50 * time.Millisecond
	// viewIntervalPerNode lengthens that time for a gateway in a large cluster, up to maxViewInterval. The gateway then has a
	// pause between writing two views to the kernel. A starting pod need not wait for the next view: when its node reports it,
	// the gateway reads it straight from the podstore.Store (gateway/pods.go).
	viewIntervalPerNode = 200 * time.Microsecond
	maxViewInterval     = time.Second
)

// Source watches the API server, and delivers the cluster state as a cluster.Snapshot, called a view. It caches the objects of
// each kind in a table, which a client-go reflector keeps up to date.
type Source struct {
	// WithOutsideGateways means that gateways run outside the cluster, and have no Nodes. The label selector for the gateways'
	// Nodes, which WatchFewNodes takes, is then allowed to match nothing. Set the field before calling WatchFewNodes.
	WithOutsideGateways bool
	// NodeTerms select nodes by name or label. The view keeps only those labels of a Node that the terms mention.
	NodeTerms cluster.NodeTerms

	client *Client
	node   string
	// onlyNamespace, if set, is the only namespace that is read, and no pods are read.
	onlyNamespace *string
	readsAllPods  bool             // set for a proxy that reads the pods of all nodes
	kick          reconcile.Signal // signals that a table has changed

	routes           *table[cluster.Route]
	pods             podStore
	namespaces       *table[cluster.Namespace]
	nodes            *table[cluster.Node]
	few              *fewNodes                      // an agent's own Node and the gateways'; nil: all Nodes are watched
	serviceRanges    atomic.Pointer[[]netip.Prefix] // the Service CIDRs; nil: not known
	apiServers       *table[objects.Endpoints]
	callbackServices *callbackServices // the Services of inbound connections to VIPs; nil for a proxy
}

// NewSource returns a source of the named node's pods, for an agent. If node is "", it returns a source of all pods, for a
// gateway.
func NewSource(client *Client, node string) *Source {
	s := &Source{client: client, node: node, kick: reconcile.NewSignal()}
	interned := objects.NewIntern() // keeps one copy of the strings and labels that pods have in common
	s.routes = newTable(v1alpha1.Kind, s.changed, func(obj any) (cluster.Route, field.ErrorList) {
		r := obj.(*v1alpha1.EgressRoute)
		route, errs := objects.Route(r)
		if node != "" {
			route.Reported = objects.Reported(r) // the route's status, which an agent needs for its pods' events
		}
		return route, errs
	})
	s.routes.salvage = func(obj any) *cluster.InvalidRoute {
		r := obj.(*v1alpha1.EgressRoute)
		if invalid, blocks := objects.Salvage(r.Name, r.Spec); blocks {
			return &invalid
		}
		return nil
	}
	s.pods = newTable("Pod", s.changed, func(obj any) (cluster.Pod, field.ErrorList) {
		p, errs := objects.Pod(obj.(*corev1.Pod))
		interned.Pod(&p)
		return p, errs
	})
	s.namespaces = newTable("Namespace", s.changed, func(obj any) (cluster.Namespace, field.ErrorList) {
		return objects.Namespace(obj.(*corev1.Namespace))
	})
	s.nodes = newTable("Node", s.changed, func(obj any) (cluster.Node, field.ErrorList) {
		n, errs := objects.Node(obj.(*corev1.Node))
		n.Labels = s.NodeTerms.Relevant(obj.(*corev1.Node).Labels)
		return n, errs
	})
	s.apiServers = newTable("EndpointSlice", s.changed, func(obj any) (objects.Endpoints, field.ErrorList) {
		return objects.EndpointSlice(obj.(*discoveryv1.EndpointSlice)), nil
	})
	s.callbackServices = newCallbackServices(client, node != "", s.changed)
	return s
}

// NewProxySource returns a source for `sallyport proxy`, which runs in the namespace. It reads only what the proxy's service
// account may read: that namespace, routes and nodes. If withClientPods is true, it also reads all other namespaces, and all
// pods.
func NewProxySource(client *Client, namespace string, withClientPods bool) *Source {
	s := NewSource(client, "none") // not "", which would stand for a gateway
	s.callbackServices, s.readsAllPods = nil, withClientPods
	if !withClientPods {
		s.onlyNamespace = &namespace
	}
	return s
}

// Problems returns why resources cannot be followed at present. They are kept apart from the view's Problems, so that
// an unreachable API server does not change the view.
func (s *Source) Problems() []cluster.Problem { return s.client.watchErrors.problems() }

// Current reports whether the watches work that decide a pod's routes.
func (s *Source) Current() bool {
	return !s.client.watchErrors.failing("pods", "namespaces", v1alpha1.Plural)
}

// Run delivers the whole view, first when all kinds have been read and then soon
// after each change, until the context ends.
func (s *Source) Run(ctx context.Context, deliver func(cluster.Snapshot)) error {
	var reflectors sync.WaitGroup
	defer reflectors.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	core := func(plural string) resource { return resource{client: s.client.trimmed, plural: plural} }
	pods, namespaces, nodes := core("pods"), core("namespaces"), core("nodes")
	routes := resource{client: s.client.routes, plural: v1alpha1.Plural, example: &v1alpha1.EgressRoute{}}
	pods.example, namespaces.example, nodes.example = &corev1.Pod{}, &corev1.Namespace{}, &corev1.Node{}
	switch {
	case s.onlyNamespace != nil: // a proxy that reads no pods
		namespaces.fields = fields.OneTermEqualSelector("metadata.name", *s.onlyNamespace).String()
		namespaces.onForbidden = s.namespaces.markSynced // without the RBAC permission, go on without the Namespace
		_ = s.pods.Replace(nil, "")                      // an empty list has no errors
	case s.readsAllPods: // a proxy that reads all pods
	case s.node != "": // an agent
		pods.fields = fields.OneTermEqualSelector("spec.nodeName", s.node).String()
	default: // a gateway
		reflectors.Go(func() { s.followServices(ctx) }) // polls the Service CIDRs
	}
	reflectors.Go(func() { s.followAPIServers(ctx) })
	if s.onlyNamespace == nil {
		reflectors.Go(func() { follow(ctx, pods, s.pods, s.client.watchErrors) })
	}
	reflectors.Go(func() { follow(ctx, namespaces, s.namespaces, s.client.watchErrors) })
	reflectors.Go(func() { s.followNodes(ctx, nodes) })
	reflectors.Go(func() { follow(ctx, routes, s.routes, s.client.watchErrors) })
	if s.callbackServices != nil {
		reflectors.Go(func() { s.callbackServices.run(ctx) })
	}

	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C: // the interval has passed since the last view
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.kick:
		}
		pause.Reset(gatherFor)
		select {
		case <-ctx.Done():
			return nil
		case <-pause.C:
		}
		select { // this view includes the changes that came meanwhile
		case <-s.kick:
		default:
		}
		view, ok := s.view()
		if ok {
			deliver(view)
		}
		pause.Reset(s.intervalAfter(view))
	}
}

func (s *Source) intervalAfter(view cluster.Snapshot) time.Duration {
	if s.node != "" {
		return minViewInterval
	}
	return min(minViewInterval+time.Duration(len(view.Nodes))*viewIntervalPerNode, maxViewInterval)
}

func (s *Source) changed() {
	s.kick.Kick()
}

// These are keys in watchErrors, for a list that is empty although it must at least include this process's own Node or pod.
// noNodes is for the list of Nodes, and noPeers for that of the gateways' pods (peers.go).
const (
	noNodes = "no nodes"
	noPeers = "no peers"
)

// needsServices reports whether the view must include the Services that serve inbound connections to VIPs.
func (s *Source) needsServices(routes []cluster.Route, nodes []cluster.Node, pods []cluster.Pod) bool {
	if s.node == "" {
		return slices.ContainsFunc(routes, func(r cluster.Route) bool { return len(r.Callbacks) > 0 })
	}
	// An agent needs them only if its node's own pods may connect to a VIP.
	own := slices.IndexFunc(nodes, func(n cluster.Node) bool { return n.Name == s.node })
	return own >= 0 && cluster.MayHairpin(routes, nodes[own], pods)
}

// view combines all tables into a Snapshot. It returns false while they are incomplete or implausible.
func (s *Source) view() (cluster.Snapshot, bool) {
	invalid := s.routes.invalidRoutes() // first, so that a route that is corrected meanwhile is not missing from both lists
	routes, problems, routesRead := s.routes.values()
	pods, podProblems, podsRead := s.pods.values()
	namespaces, namespaceProblems, namespacesRead := s.namespaces.values()
	nodes, nodeProblems, nodesRead := s.nodeValues()
	if !routesRead || !podsRead || !namespacesRead || !nodesRead {
		return cluster.Snapshot{}, false
	}
	if len(nodes) == 0 && len(nodeProblems) == 0 {
		// This program runs on a node, so there must be one. The API server's store was emptied, or it is another cluster's.
		// Trusting it would let every pod's traffic bypass the VIPs.
		s.client.watchErrors.add(noNodes, cluster.APIServerEmpty.On(cluster.Object{Name: "API server " + s.client.watchErrors.server},
			"it lists no nodes, so its data is ignored: check that this is the right cluster, and whether etcd is being restored; "+
				"the last good state stays in effect"))
		return cluster.Snapshot{}, false
	}
	s.client.watchErrors.clear(noNodes)
	services, serviceProblems, servicesRead := s.callbackServices.values(s.needsServices(routes, nodes, pods))
	if !servicesRead {
		return cluster.Snapshot{}, false
	}
	problems = slices.Concat(problems, podProblems, namespaceProblems, nodeProblems, serviceProblems)
	view := cluster.Snapshot{
		Routes: routes, Invalid: invalid, Pods: pods, Namespaces: namespaces, Nodes: nodes, Services: services, Problems: cluster.SortProblems(problems),
	}
	if ranges := s.serviceRanges.Load(); ranges != nil {
		view.ServiceRanges = *ranges
	}
	servers, _, _ := s.apiServers.values()
	view.APIServers = objects.APIServers(servers)
	return view, true
}
