// Package survey fetches the status of all gateways and agents of a cluster, and combines the results. It runs outside the
// cluster, in the kubectl plugin.
package survey

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// Cluster is what a survey needs from the API server.
type Cluster interface {
	Installation
	EgressRoutes(ctx context.Context) ([]v1alpha1.EgressRoute, error)
}

// Forwarder sends HTTP GET requests to a port on a pod's loopback, by port forwarding.
type Forwarder interface {
	Get(ctx context.Context, namespace, pod string, port int, path string) ([]byte, error)
}

// Config of a survey.
type Config struct {
	Namespace string // of the Helm release; "": the one that is recorded on the CRD
	Selector  string // labels of the pods of an installation
	// Timeout applies to each pod. AtOnce is how many pods are asked at the same time.
	Timeout time.Duration
	AtOnce  int
}

// Member is one gateway or agent.
type Member struct {
	Program   string         `json:"program"`
	Namespace string         `json:"namespace"`
	Pod       string         `json:"pod"`
	Node      string         `json:"node"`
	Ready     bool           `json:"ready"`
	Problem   string         `json:"problem,omitempty"` // why it is not ready, or did not answer
	Status    *status.Status `json:"status,omitempty"`  // its answer
	// Outside marks a gateway outside the cluster. Pod and Node then both have its name.
	Outside bool `json:"outside,omitempty"`

	via  []Member // the agents through which an outside gateway is asked
	port int      // the pod's HTTP port
	err  error    // why the request for its status failed
	// nodeLost is true if the control plane has marked the pod as not ready, while its kubelet last said otherwise. That
	// happens when a node stops reporting.
	nodeLost bool
	// unmounted is true if the pod may be waiting for its volumes: it has no sandbox yet, and the kubelet creates the sandbox
	// only after it has mounted them.
	unmounted bool
	uid       types.UID
	created   time.Time
	revision  string // of a StatefulSet's pod
}

// FetchOverview surveys the cluster. It fails only if it can learn nothing at all. If a single pod does not answer, its Member
// says so.
func FetchOverview(ctx context.Context, c Config, api Cluster, forwarder Forwarder) (Overview, error) {
	members, err := c.members(ctx, api)
	if err != nil {
		return Overview{}, err
	}
	routes, unread := readRoutes(ctx, api)
	c.askAll(ctx, members, forwarder)
	// Fail if port forwarding was forbidden and no member has answered.
	if refused := slices.IndexFunc(members, func(m Member) bool { return apierrors.IsForbidden(m.err) }); refused >= 0 &&
		!slices.ContainsFunc(members, func(m Member) bool { return m.Status != nil }) {
		m := members[refused]
		return Overview{}, fmt.Errorf("%w: you need RBAC permission to get and create pods/portforward in namespace %s",
			m.err, m.Namespace)
	}
	helmRelease := c.release(ctx, api, members[0].Namespace, members)
	ofProxies := c.proxyProblems(ctx, api, members[0].Namespace, forwarder)
	o := overview(members, routes, slices.Concat(unread, helmRelease.routesWithoutAgent(), ofProxies)...)
	o.addRelease(helmRelease)
	return o, nil
}

// readRoutes returns the EgressRoutes, or the problem that they cannot be read.
func readRoutes(ctx context.Context, api Cluster) ([]v1alpha1.EgressRoute, []cluster.Problem) {
	routes, err := api.EgressRoutes(ctx)
	fix := cluster.KindUnread.Fix
	switch {
	case err == nil:
		return routes, nil
	case apierrors.IsForbidden(err):
		fix = "you need RBAC permission to list egressroutes of sallyport.dev"
	case apierrors.IsNotFound(err):
		fix = "the cluster has no CRD of sallyport.dev: upgrade the Helm release"
	}
	return nil, []cluster.Problem{cluster.KindUnread.On(WholeInstallation, err.Error()).WithFix(fix)}
}

// members returns the installation's gateways and agents, sorted.
func (c Config) members(ctx context.Context, api Installation) ([]Member, error) {
	pods, err := c.pods(ctx, api)
	if err != nil {
		return nil, err
	}
	members := outsideMembers(pods)
	for i := range pods {
		members = append(members, memberOfPod(&pods[i]))
	}
	slices.SortFunc(members, func(a, b Member) int {
		return cmp.Or(strings.Compare(a.Program, b.Program), strings.Compare(a.Node, b.Node), strings.Compare(a.Pod, b.Pod))
	})
	return members, nil
}

func memberOfPod(p *corev1.Pod) Member {
	m := Member{Program: p.Labels[componentLabel], Namespace: p.Namespace, Pod: p.Name, Node: p.Spec.NodeName, uid: p.UID}
	m.created = p.CreationTimestamp.Time
	m.revision = p.Labels[appsv1.StatefulSetRevisionLabel]
	for _, c := range p.Spec.Containers {
		for _, port := range c.Ports {
			if port.Name == "http" {
				m.port = int(port.ContainerPort)
			}
		}
	}
	met := map[corev1.PodConditionType]bool{}
	for _, c := range p.Status.Conditions {
		met[c.Type] = c.Status == corev1.ConditionTrue
	}
	m.Ready = met[corev1.PodReady]
	m.nodeLost = !m.Ready && met[corev1.ContainersReady]
	m.unmounted = p.Status.Phase == corev1.PodPending && !met[corev1.PodReadyToStartContainers]
	if m.Problem = whyWaiting(p); m.Problem == "" && m.port == 0 {
		m.Problem = "the pod has no container port named http"
	}
	return m
}

// askAll asks the members for their status, and stores the answers in them.
func (c Config) askAll(ctx context.Context, members []Member, forwarder Forwarder) {
	var asked errgroup.Group
	asked.SetLimit(max(1, c.AtOnce))
	for i := range members {
		m := &members[i]
		if m.Problem != "" {
			m.Ready = false
			continue
		}
		asked.Go(func() error {
			m.ask(ctx, c.Timeout, forwarder)
			return nil
		})
	}
	_ = asked.Wait() // each member keeps its own error
}

func (m Member) get(ctx context.Context, forwarder Forwarder, path string) ([]byte, error) {
	if m.Outside {
		return m.getThroughAgents(ctx, forwarder, path)
	}
	body, err := forwarder.Get(ctx, m.Namespace, m.Pod, m.port, path)
	switch {
	// The container runtime's error for this case has 400 characters, so a short one replaces it.
	case err != nil && strings.Contains(err.Error(), fmt.Sprintf(":%d: connect: connection refused", m.port)):
		return nil, fmt.Errorf("port %d refuses connections: the process is starting or has ended", m.port)
	case err == nil || !m.nodeLost || apierrors.IsForbidden(err):
		return body, err
	case apierrors.IsNotFound(err):
		return nil, errors.New("its Node has been deleted: Kubernetes removes the pod in about a minute")
	case m.Program == "gateway":
		return nil, errors.New("its node is not ready: if the node is powered off and will not return, replace the gateway with kubectl delete node " + m.Node)
	}
	return nil, errors.New("its node is not ready")
}

// ask fetches the member's status, and sets Ready and Problem. If the member is not ready, /readyz may tell why.
func (m *Member) ask(ctx context.Context, timeout time.Duration, forwarder Forwarder) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %v", timeout))
	defer cancel()
	body, err := m.get(ctx, forwarder, "/status")
	if err == nil {
		var s status.Status
		if err = json.Unmarshal(body, &s); err == nil {
			m.Status = &s
		}
	}
	var unready error
	if err == nil && !m.Ready {
		_, unready = m.get(ctx, forwarder, "/readyz")
		m.Ready = m.Outside && unready == nil // no kubelet probes an outside gateway
	}
	_, reason, _ := strings.Cut(fmt.Sprint(unready), "503 Service Unavailable: ")
	switch {
	case err != nil:
		m.Ready, m.err, m.Problem = false, err, "does not answer: "+err.Error()
	case m.Status.Apply.Error != "":
		m.Ready, m.Problem = false, "not applied: "+m.Status.Apply.Error
	case reason != "" || unready != nil && m.Outside:
		m.Problem = "is not ready: " + cmp.Or(reason, unready.Error())
	case !m.Ready:
		m.Problem = "its readiness probe fails: see its problems, or kubectl describe pod"
	case !m.Status.Live:
		m.Problem = "uses its saved cluster state, because the API server is unavailable"
	}
}
