package survey

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/doctor"
)

// Doctor collects the facts from all gateways and agents of a cluster, and runs the checks on them.
func Doctor(ctx context.Context, c Config, installation Installation, forwarder Forwarder) (doctor.Report, error) {
	members, err := c.members(ctx, installation)
	if err != nil {
		return doctor.Report{}, err
	}
	var targets []*doctorTarget
	for _, m := range members {
		targets = append(targets, &doctorTarget{program: m.Program, where: m.Node, get: func(ctx context.Context) ([]byte, error) {
			if m.Problem != "" {
				return nil, errors.New(m.Problem)
			}
			return m.get(ctx, forwarder, "/doctor")
		}})
	}
	// Only the gateways' status has the selected pods, among them those of nodes without an agent.
	gateways := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Program != "gateway" })
	agents := slices.DeleteFunc(slices.Clone(members), func(m Member) bool { return m.Program == "gateway" })
	c.askAll(ctx, gateways, forwarder)
	helmRelease := c.release(ctx, installation, members[0].Namespace, slices.Concat(gateways, agents))
	// The routes that select pods on nodes without an agent are problems of the whole cluster, which no host reports.
	r := examine(ctx, c, targets, helmRelease.routesWithoutAgent()...)
	if down := helmRelease.noGateway(); len(down) > 0 && down[0].Is(cluster.NoGatewayRuns) {
		// All gateways are known to be down. So the agents' MTU probes of the VIPs fail too, and would blame the network.
		r.Findings = slices.DeleteFunc(r.Findings, func(f doctor.Finding) bool { return f.Check == cluster.VIPUnreachable.Check })
	}
	for i, p := range helmRelease.findings() {
		r.Findings = slices.Insert(r.Findings, i, doctor.Located{Problem: p}.Finding())
	}
	for _, p := range targets {
		if apierrors.IsForbidden(p.err) {
			return r, fmt.Errorf("%w: you need RBAC permission to get and create pods/portforward in the namespace of the Helm release", p.err)
		}
	}
	return r, nil
}

// DoctorAt is like Doctor, for the agents and gateways at the addresses of --http.
func DoctorAt(ctx context.Context, addrs []string, c Config) doctor.Report {
	defer http.DefaultClient.CloseIdleConnections()
	var targets []*doctorTarget
	for _, e := range endpoints(addrs) {
		targets = append(targets, &doctorTarget{
			program: "program", where: e.String(), at: e,
			get: func(ctx context.Context) ([]byte, error) { return e.get(ctx, "/doctor") },
		})
	}
	return examine(ctx, c, targets)
}

// doctorTarget is an agent or gateway whose /doctor is requested, with the result.
type doctorTarget struct {
	program, where string   // the kind of process, and its node or address
	at             endpoint // zero in a cluster
	get            func(ctx context.Context) ([]byte, error)

	host doctor.Host
	err  error
}

// examine fetches /doctor from the targets and runs the checks. problems are cluster-wide problems to include in the report.
func examine(ctx context.Context, c Config, targets []*doctorTarget, problems ...cluster.Problem) doctor.Report {
	var asked errgroup.Group
	asked.SetLimit(max(1, c.AtOnce))
	for _, p := range targets {
		asked.Go(func() error {
			p.ask(ctx, c.Timeout)
			return nil
		})
	}
	_ = asked.Wait() // each target keeps its own error
	var hosts []doctor.Host
	var silent []doctor.Silent
	for _, p := range targets {
		if p.err == nil {
			hosts = append(hosts, p.host)
		} else if !p.isAgentOfOutsideHost(targets) {
			silent = append(silent, doctor.Silent{Program: p.program, Where: p.where, Why: p.err.Error()})
		}
	}
	if len(hosts) > 0 {
		// Examine takes problems only from hosts, so the first host carries the cluster-wide ones.
		hosts[0].Problems = append(hosts[0].Problems, problems...)
	}
	return doctor.Examine(hosts, silent)
}

// isAgentOfOutsideHost reports whether the target is the default address of an agent on a host that needs none, because its
// gateway runs outside the cluster.
func (p *doctorTarget) isAgentOfOutsideHost(all []*doctorTarget) bool {
	gateway := endpoint{p.at.host, defaultAddrs[1]} // defaultAddrs has the agent's address, and then the gateway's
	isOutsideGateway := func(t *doctorTarget) bool { return t.at == gateway && t.host.Outside }
	return p.at.addr == defaultAddrs[0] && slices.ContainsFunc(all, isOutsideGateway)
}

func (p *doctorTarget) ask(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("no answer within %v", timeout))
	defer cancel()
	began := time.Now()
	body, err := p.get(ctx)
	if err == nil {
		if err = json.Unmarshal(body, &p.host); err == nil && p.host.Program == "" {
			err = errors.New("it did not return a Sallyport response")
		}
	}
	// The target read its clock at some time between request and response. Assume the middle.
	took := time.Since(began)
	p.host.ClockAhead, p.host.ClockUncertainty = p.host.Now.Sub(began.Add(took/2)), took/2
	p.err = err
}
