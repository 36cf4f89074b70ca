package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/nsenter"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/trace"
)

// traceSources are the functions by which "sallyport trace" collects its facts. onHosts and inCluster provide them.
type traceSources struct {
	ask   func(trace.Question) (trace.Facts, error) // queries the agents and gateways about a packet
	names func() ([]dnscache.Entry, error)          // returns their cached addresses of the routes' hostnames
	probe func(args ...string) (trace.Probe, error) // runs "sallyport probe" in the pod
}

// collect gathers the facts about the connection to trace. With probe, it first opens a real connection from the pod. That
// shows which address the pod resolves a hostname to, and the agents and gateways then have a connection to report on. With
// echoURL, the pod also connects to that echo service, a server that reports its client's source address.
func (s traceSources) collect(q trace.Question, probe bool, echoURL string) (trace.Facts, error) {
	if !probe {
		return s.queryPacket(q)
	}
	hostPort := net.JoinHostPort(cmp.Or(q.Host, q.Packet.Dst.String()), strconv.Itoa(int(q.Packet.Port)))
	to := hostPort + "/" + q.Packet.Protocol.String()
	probed, err := s.probe(to)
	if err != nil {
		return trace.Facts{}, err
	}
	if probed.Address.IsValid() {
		q.Packet.Dst = probed.Address.Addr()
	}
	facts, err := s.queryPacket(q)
	switch {
	case err != nil && !q.Packet.Dst.IsValid() && probed.Error != "":
		return facts, fmt.Errorf("--probe: %s: check the name, or give an IP address", probed.Error)
	case err == nil && echoURL != "":
		facts.Echo, err = s.echo(q, to, echoURL)
	}
	facts.Probe = &probed
	return facts, err
}

// queryPacket queries the agents and gateways about the packet. If the destination is only a hostname, it picks one of its cached
// addresses, preferably one to which the pod has connections.
func (s traceSources) queryPacket(q trace.Question) (trace.Facts, error) {
	var known []dnscache.Entry
	var err error
	if !q.Packet.Dst.IsValid() {
		if known, err = s.names(); err != nil {
			return trace.Facts{}, err
		}
		if q.Packet.Dst, err = survey.AddressOf(known, q.Host); err != nil {
			return trace.Facts{}, err
		}
	}
	if q.Source().IsValid() && q.Source().Is4() != q.Packet.Dst.Is4() {
		return trace.Facts{}, fmt.Errorf("%s cannot send to %s: give two addresses of one family", q.Source(), q.Packet.Dst)
	}
	facts, err := s.ask(q)
	if err != nil || facts.Agent == nil {
		return facts, err
	}
	// Contacted has the addresses that the pod has connections to. If another address of the hostname is among them, trace that
	// one. known is nil if q came with an address, so that address is never replaced.
	if used, found := survey.FirstOf(known, q.Host, facts.Agent.Contacted); found && used != q.Packet.Dst {
		q.Packet.Dst = used
		return s.ask(q)
	}
	return facts, nil
}

// echo connects from the pod to the echo service, and then asks the agent which egress IP the pod's routes give to that
// connection.
func (s traceSources) echo(q trace.Question, to, url string) (*trace.Echo, error) {
	probed, err := s.probe(to, "--echo-url", url)
	echo := &trace.Echo{Probe: probed}
	if err != nil || !probed.Address.IsValid() {
		return echo, err
	}
	q.Packet = cluster.Packet{Dst: probed.Address.Addr(), Protocol: cluster.TCP, Port: probed.Address.Port()}
	facts, err := s.ask(q)
	if facts.Agent != nil {
		echo.EgressIP = facts.Agent.View.EgressIP()
	}
	return echo, err
}

// onHosts returns the sources for hosts without Kubernetes. It asks the agents and gateways at --http, and probes from a
// network namespace of this host.
func (t *traceFlags) onHosts(ctx context.Context) traceSources {
	timeout := t.cluster.survey.Timeout
	return traceSources{
		ask:   func(q trace.Question) (trace.Facts, error) { return survey.TraceAt(ctx, t.http, timeout, q), nil },
		names: func() ([]dnscache.Entry, error) { return survey.NamesAt(ctx, t.http, timeout), nil },
		probe: func(args ...string) (trace.Probe, error) { return t.probeFromNetns(ctx, args) },
	}
}

// inCluster returns the sources for a cluster. It asks through the API server, and probes from an ephemeral container in the
// pod that is being traced (traced.Pod).
func (t *traceFlags) inCluster(ctx context.Context, client *kube.Client, forwarder *kube.Forwarder, traced trace.Question) traceSources {
	return traceSources{
		ask: func(q trace.Question) (trace.Facts, error) {
			return survey.Trace(ctx, t.cluster.survey, client, forwarder, q)
		},
		names: func() ([]dnscache.Entry, error) {
			o, err := survey.FetchOverview(ctx, t.cluster.survey, client, forwarder)
			return o.Names, err
		},
		probe: func(args ...string) (trace.Probe, error) { return t.probeFromPod(ctx, client, traced, args) },
	}
}

func (t *traceFlags) probeFromNetns(ctx context.Context, args []string) (p trace.Probe, err error) {
	self, err := os.Executable()
	if err != nil {
		return p, fmt.Errorf("--probe: find this executable: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, 6*probeTimeout) // the probe ends by itself well before
	defer cancel()
	cmd := exec.CommandContext(ctx, self, append([]string{"probe"}, args...)...)
	// Ignore an HTTP proxy of the user's shell, or an echo service would report the proxy's address.
	cmd.Env = append(os.Environ(), "NO_PROXY=*")
	output, err := nsenter.Output(cmd, t.netns)
	if err != nil && len(output) == 0 {
		return p, fmt.Errorf("--netns: %w", err)
	}
	return p, json.Unmarshal(output, &p)
}

func (t *traceFlags) probeFromPod(ctx context.Context, client *kube.Client, q trace.Question, args []string) (p trace.Probe, err error) {
	image := t.image
	if image == "" {
		if image, err = survey.Image(ctx, t.cluster.survey, client); err != nil {
			return p, err
		}
	}
	command := append([]string{"probe", "--report", kube.ReportFile}, args...)
	output, err := client.RunEphemeral(ctx, q.Namespace, q.Pod, image, command)
	if err != nil {
		return p, fmt.Errorf("--probe: %w", err)
	}
	if err := json.Unmarshal([]byte(output), &p); err != nil {
		return p, fmt.Errorf("--probe: unexpected output from the container, %.200q: give this release's image with --probe-image", output)
	}
	return p, nil
}
