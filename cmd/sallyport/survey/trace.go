package survey

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/trace"
)

// This file collects the facts for "sallyport trace": it asks agents and gateways, at their HTTP path /trace, how they would
// handle one packet. A trace.Question describes that packet and its sender. The sender is a pod or, for an inbound connection to
// a VIP, the external client Question.From. Facts.Silent lists the agents and gateways that gave no answer.

// Workloads finds the pods of applications.
type Workloads interface {
	Installation
	// Pod returns nil if there is no pod of that name.
	Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error)
}

// ResolvePodName parses a pod's name, and finds out what the user meant by --namespace (c.Namespace). In `trace -n shop web` it
// is the pod's namespace, as for kubectl, and ResolvePodName then clears c.Namespace. In `trace -n sallyport shop/web` it is the
// namespace of Sallyport's Helm release, as for the other commands.
//
// current is the namespace of the kubeconfig's context. trace.PodName uses its second argument if the name has no namespace.
func (c *Config) ResolvePodName(ctx context.Context, cluster Workloads, name, current string) (trace.Question, error) {
	name = strings.TrimPrefix(name, "pod/") // as kubectl get -o name prints it
	given := c.Namespace
	if given == "" {
		return trace.PodName(name, current)
	}
	// If the namespace has this pod, it is the pod's. An error can be ignored, because Trace makes the same request again.
	if pod, _ := cluster.Pod(ctx, given, name); pod != nil {
		c.Namespace = ""
		return trace.Question{Namespace: given, Pod: name}, nil
	}
	if _, err := c.pods(ctx, cluster); err == nil { // if the namespace has Sallyport's pods, it is the release's
		return trace.PodName(name, corev1.NamespaceDefault)
	}
	// The namespace has neither. Take it for the pod's, unless the name gives another one.
	q, err := trace.PodName(name, given)
	if q.Namespace == given {
		c.Namespace = ""
	}
	return q, err
}

// traceTarget is an agent or gateway whose /trace is requested. With --http, program is "", and only the response shows which
// of the two it is.
type traceTarget struct {
	program, where string
	get            func(ctx context.Context, path string) ([]byte, error)

	answer server.TraceAnswer
	err    error
}

// Trace collects the facts about a traced packet, running outside the cluster. It queries all gateways and, if a pod sends
// the packet, the agent of that pod's node.
func Trace(ctx context.Context, c Config, cluster Workloads, forwarder Forwarder, q trace.Question) (trace.Facts, error) {
	// podInAPI is the sending pod as the API server has it. It stays nil for an inbound connection.
	var podInAPI *trace.Pod
	if !q.From.IsValid() {
		pod, err := cluster.Pod(ctx, q.Namespace, q.Pod)
		if err != nil {
			return trace.Facts{}, err
		}
		if podInAPI = apiPod(pod); !podInAPI.Found || podInAPI.Node == "" {
			return trace.Facts{Question: q, API: podInAPI}, nil
		}
	}
	// members are the installation's agents and gateways.
	members, err := c.members(ctx, cluster)
	if err != nil {
		return trace.Facts{}, err
	}
	var targets []*traceTarget
	agents := 0
	for _, m := range members {
		if m.Program == "agent" && (podInAPI == nil || m.Node != podInAPI.Node) {
			continue
		}
		if m.Program == "agent" {
			agents++
		}
		targets = append(targets, &traceTarget{program: m.Program, where: m.Node, get: func(ctx context.Context, path string) ([]byte, error) {
			if m.Problem != "" {
				return nil, errors.New(m.Problem)
			}
			return m.get(ctx, forwarder, path)
		}})
	}
	facts := gather(ctx, q, c.Timeout, targets)
	facts.API = podInAPI
	if podInAPI != nil && agents == 0 {
		facts.Silent = append(facts.Silent, trace.Silent{
			Program: "agent", Where: podInAPI.Node,
			Why: "no agent pod is on the node: check the DaemonSet's tolerations and node selector",
		})
	}
	for _, t := range targets {
		if apierrors.IsForbidden(t.err) {
			return facts, fmt.Errorf("%w: you need RBAC permission to get and create pods/portforward in the namespace of the Helm release", t.err)
		}
	}
	return facts, nil
}

func apiPod(p *corev1.Pod) *trace.Pod {
	if p == nil {
		return &trace.Pod{}
	}
	out := &trace.Pod{Found: true, Node: p.Spec.NodeName, Phase: string(p.Status.Phase)}
	for _, ip := range p.Status.PodIPs {
		if a, err := netip.ParseAddr(ip.IP); err == nil {
			out.Addrs = append(out.Addrs, a)
		}
	}
	return out
}

// Image returns the image of the installation's containers.
func Image(ctx context.Context, c Config, cluster Installation) (string, error) {
	pods, err := c.pods(ctx, cluster)
	if err != nil {
		return "", fmt.Errorf("%w; give --probe-image IMAGE to skip this lookup", err)
	}
	return pods[0].Spec.Containers[0].Image, nil
}

// TraceAt is like Trace, for the agents and gateways at the addresses of --http.
func TraceAt(ctx context.Context, addrs []string, timeout time.Duration, q trace.Question) trace.Facts {
	var targets []*traceTarget
	for _, e := range endpoints(addrs) {
		targets = append(targets, &traceTarget{where: e.String(), get: e.get})
	}
	facts := gather(ctx, q, timeout, targets)
	if q.From.IsValid() { // agents know nothing of inbound connections
		return facts
	}
	if facts.Agent == nil {
		why := "none of " + strings.Join(addrs, ", ") + " is an agent that answers"
		facts.Silent = append(facts.Silent, trace.Silent{Program: "agent", Why: why})
	} else if podNode := facts.Agent.View.Node; facts.Agent.View.Found && podNode != facts.Agent.Node {
		// The pod is on another node than the agent that has answered.
		facts.Agent = nil
		facts.Silent = append(facts.Silent, trace.Silent{
			Program: "agent", Where: podNode, Why: "its address is not among " + strings.Join(addrs, ", "),
		})
	}
	return facts
}

type tokenKey struct{}

// WithToken returns a context whose requests present the token.
func WithToken(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, tokenKey{}, token)
}

func get(ctx context.Context, client *http.Client, addr, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+addr+path, nil)
	if err != nil {
		return nil, fmt.Errorf("--http %s: %w", addr, err)
	}
	if token, given := ctx.Value(tokenKey{}).(string); given {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("ask %s: %w", addr, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %s: %.200s", addr, resp.Status, body)
	}
	return body, err
}

// gather asks all targets concurrently, and collects their answers. It asks again if the agent's answer changes the question.
//
// In an answer, Node is the node of the agent or gateway itself, and View is how it would treat the packet. View.Found says that
// it knows the pod, and View.Node is the pod's node.
func gather(ctx context.Context, q trace.Question, timeout time.Duration, targets []*traceTarget) trace.Facts {
	facts := trace.Facts{Question: q}
	var vip netip.Addr
	if q.From.IsValid() {
		vip = q.Packet.Dst
	}
	ask(ctx, timeout, server.TracePath(q, vip), targets)
	for _, t := range targets {
		if a := t.answer.Agent; a != nil && a.View.Node == a.Node && a.Endpoint.IsValid() {
			// The agent of the pod's own node says that the destination is a Service, which the node DNATs to a.Endpoint.
			// Routes match after DNAT, so ask again for the endpoint. Dialled keeps the original packet.
			facts.Dialled, q.Packet.Dst, q.Packet.Port = q.Packet, a.Endpoint.Addr(), a.Endpoint.Port()
			facts.Question = q
			ask(ctx, timeout, server.TracePath(q, netip.Addr{}), targets)
			break
		}
	}
	for _, t := range targets {
		a := t.answer.Agent
		if a != nil && (facts.Agent == nil || knowsPodBetter(a, facts.Agent)) {
			facts.Agent = a
		}
	}
	if facts.Agent != nil && len(facts.Agent.Callers) > 0 {
		// The pod connects to a VIP, from the address Callers[0]. Only gateways know all Services, so ask them as for an inbound
		// connection from that address.
		gateways := slices.DeleteFunc(slices.Clone(targets), func(t *traceTarget) bool { return t.answer.Gateway == nil })
		ask(ctx, timeout, server.TracePath(trace.Question{From: facts.Agent.Callers[0], Packet: q.Packet}, q.Packet.Dst), gateways)
	}
	// The agent chooses the pod's VIP. Ask again the gateways whose answer is about another one.
	if facts.Agent != nil && facts.Agent.View.VIP.IsValid() {
		vip := facts.Agent.View.VIP
		askedForOtherVIP := slices.DeleteFunc(slices.Clone(targets), func(t *traceTarget) bool {
			return t.answer.Gateway == nil || t.answer.Gateway.View.VIP == vip
		})
		ask(ctx, timeout, server.TracePath(q, vip), askedForOtherVIP)
	}
	for _, t := range targets {
		switch {
		case t.err != nil:
			facts.Silent = append(facts.Silent, trace.Silent{Program: t.program, Where: t.where, Why: t.err.Error()})
		case t.answer.Gateway != nil:
			facts.Gateways = append(facts.Gateways, *t.answer.Gateway)
		}
	}
	return facts
}

// knowsPodBetter prefers an agent that knows the pod, and among those the agent of the pod's own node.
func knowsPodBetter(a, than *trace.Agent) bool {
	return a.View.Found && (!than.View.Found || a.View.Node == a.Node)
}

// ask fetches the path from all targets concurrently, and stores the response or the error in each.
func ask(ctx context.Context, timeout time.Duration, path string, targets []*traceTarget) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %v", timeout))
	defer cancel()
	var asked sync.WaitGroup
	for _, t := range targets {
		asked.Go(func() {
			var body []byte
			if body, t.err = t.get(ctx, path); t.err != nil {
				return
			}
			t.answer = server.TraceAnswer{}
			if t.err = json.Unmarshal(body, &t.answer); t.err == nil && t.answer.Agent == nil && t.answer.Gateway == nil {
				t.err = errors.New("it did not return a Sallyport response")
			}
		})
	}
	asked.Wait()
}
