package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/server"
)

// An outside gateway runs on a machine outside the cluster, so it has no pod. Its name is found in an environment variable of
// the agents' pods, and requests to it are forwarded by those agents.

const (
	outsideVariable = "SALLYPORT_OUTSIDE_GATEWAYS"
	// A dead node's pod stays ready for almost a minute. So a request goes to up to maxAgentsTried agents, nextAgentAfter
	// apart.
	maxAgentsTried = 3
	nextAgentAfter = time.Second
)

// outsideMembers returns the outside gateways that any agent lists. Member.via gets the agents that can forward a request to the
// gateway: first the ready ones, and then the unready ones that have no known Problem.
func outsideMembers(pods []corev1.Pod) (members []Member) {
	agents := map[string][]Member{}
	for i := range pods {
		if m := memberOfPod(&pods[i]); m.Program == "agent" {
			for _, h := range outsideGatewaysOf(&pods[i]) {
				agents[h.Name] = append(agents[h.Name], m)
			}
		}
	}
	for name, all := range agents {
		ready := slices.DeleteFunc(slices.Clone(all), func(m Member) bool { return !m.Ready })
		via := slices.Concat(ready, slices.DeleteFunc(slices.Clone(all), func(m Member) bool { return m.Ready || m.Problem != "" }))
		members = append(members, Member{
			Program: "gateway", Namespace: all[0].Namespace, Pod: name,
			Node: name, Outside: true, via: via[:min(len(via), maxAgentsTried)],
		})
	}
	return members
}

func outsideGatewaysOf(p *corev1.Pod) cluster.Outside {
	for _, c := range p.Spec.Containers {
		for _, variable := range c.Env {
			if variable.Name == outsideVariable {
				hosts, _ := cluster.ParseOutside(strings.Split(variable.Value, ",")) // an agent reports an invalid value itself
				return hosts
			}
		}
	}
	return nil
}

// getThroughAgents sends a GET to the outside gateway m through the agents in m.via. It returns the first answer, or else the
// first error.
func (m Member) getThroughAgents(ctx context.Context, forwarder Forwarder, path string) ([]byte, error) {
	if len(m.via) == 0 {
		return nil, errors.New("no agent is running that could forward the request: run the command on the gateway's host")
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		body []byte
		err  error
	}
	answers := make(chan answer, len(m.via))
	var first error
	for asked, failed := 0, 0; failed < len(m.via); {
		if asked < len(m.via) {
			agent := m.via[asked]
			asked++
			go func() {
				body, err := agent.get(ctx, forwarder, server.OutsidePath(m.Node, path))
				if err != nil {
					err = fmt.Errorf("through the agent on %s: %w", agent.Node, err)
				}
				answers <- answer{body, err}
			}()
		}
		select {
		case a := <-answers:
			if a.err == nil {
				return a.body, nil
			}
			first = cmp.Or(first, a.err)
			failed++
		case <-time.After(nextAgentAfter):
		}
	}
	return nil, first
}
