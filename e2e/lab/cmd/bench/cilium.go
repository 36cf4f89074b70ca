package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	// The pod cilium leaves by Cilium's gateway, which has the address ciliumsIP on n1. The pod sallyport leaves by the VIP.
	ciliumsIP = "192.0.2.21"
	rivalPod  = `{apiVersion: v1, kind: Pod, metadata: {name: %[1]s, labels: {via: %[1]s}},
  spec: {nodeName: n4, terminationGracePeriodSeconds: 0, containers: [{name: c, image: %[2]q, args: [web]}]}}`
	ciliumsPolicy = `{apiVersion: cilium.io/v2, kind: CiliumEgressGatewayPolicy, metadata: {name: rival},
  spec: {selectors: [{podSelector: {matchLabels: {via: cilium}}}], destinationCIDRs: [%s/32],
    egressGateway: {nodeSelector: {matchLabels: {kubernetes.io/hostname: n1}}, egressIP: %s}}}`
	rivalRoute = `{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: rival},
  spec: {vip: %s, namespaceSelector: {}, podSelector: {matchLabels: {via: sallyport}}, destinations: [{cidr: %s/32}]}}`
)

var rivalColumns = []column{
	{title: "datagram there and back", trial: kernelsAlone(turnOfPackets, (*pair).datagram)},
	{title: "60,000 bytes of TCP", trial: kernelsAlone(turnOfPackets, (*pair).bulk)},
	{title: "handshake and reset", trial: kernelsAlone(turnOfHandshakes, (*pair).handshake)},
	{title: "HTTPS connection", trial: kernelsAlone(turnOfHTTPS, (*pair).https)},
}

// rivals is a cluster with the real Cilium, in which both gateways are measured.
type rivals struct {
	*cluster.Cluster
	world *world
	pairs []*pair
}

// cilium compares a route with Cilium's egress gateway, before and after Sallyport is installed on the same cluster.
// A host outside the cluster is the baseline that links the two measurements.
func (b *bench) cilium(ctx context.Context) (_ string, err error) {
	if accountsSoftirqs() {
		return "", errSoftirqsApart
	}
	dir, err := os.MkdirTemp("", "sallyport-image-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	image, err := cluster.SallyportImage(ctx, dir, b.binary, os.Stderr)
	if err != nil {
		return "", err
	}
	c, err := cluster.Up(ctx, cluster.Options{Prefix: b.prefix, Nodes: plainNode, CNI: cluster.CiliumWithGateway(), Images: []string{image}, Progress: os.Stderr})
	if err != nil {
		return "", err
	}
	r := &rivals{Cluster: c, world: &world{Lab: c.Lab}}
	defer func() { err = errors.Join(err, r.close()) }()

	outside, err := r.world.pair(lab.Router, netip.AddrPortFrom(lab.PublicAddr, pathPort+1))
	if err != nil {
		return "", err
	}
	r.pairs = append(r.pairs, outside)
	if _, err := c.Lab.Exec(lab.NodeName(1), "ip", "address", "add", ciliumsIP+"/24", "dev", "eth0"); err != nil {
		return "", err
	}
	cilium, err := r.open(ctx, "cilium", fmt.Sprintf(ciliumsPolicy, lab.PublicAddr, ciliumsIP), lab.PublicAddr, netip.MustParseAddr(ciliumsIP))
	if err != nil {
		return "", err
	}
	alone, err := b.rivalRatios(ctx, cilium, outside)
	if err != nil {
		return "", err
	}
	ciliumsProcesses, err := r.processTime(ctx, cilium, "cilium-agent")
	if err != nil {
		return "", err
	}

	vip := c.Lab.Options.VIPs[0]
	if err := r.install(ctx, vip); err != nil {
		return "", err
	}
	own, err := r.open(ctx, "sallyport", fmt.Sprintf(rivalRoute, vip, lab.PartnerAddr), lab.PartnerAddr, vip)
	if err != nil {
		return "", err
	}
	if err := r.awaitFastPath(ctx, own); err != nil {
		return "", err
	}
	if _, err := c.Lab.Exec(lab.NodeName(plainNode), "sh", "-c", "nft '"+tracking+"'\n"+onlyWantedEvents); err != nil { // see asSeparateHosts
		return "", err
	}
	toCilium, err1 := b.rivalRatios(ctx, own, cilium)
	toOutside, err2 := b.rivalRatios(ctx, own, outside)
	ownProcesses, err3 := r.processTime(ctx, own, "sallyport")
	if err := errors.Join(err1, err2, err3); err != nil {
		return "", err
	}
	rows := [][]string{{"kernel CPU time of the whole path"}, {"Sallyport, µs"}, {"to Cilium's gateway on the same cluster"}, {"to Cilium's gateway without Sallyport"}}
	for k, col := range rivalColumns {
		for i, cell := range []string{
			col.title, fmt.Sprintf("%.0f", 1e6*toCilium[k].took.median()), toCilium[k].ratios.inRange(),
			fmt.Sprintf("%.2f", toOutside[k].ratios.median()/alone[k].ratios.median()),
		} {
			rows[i] = append(rows[i], cell)
		}
	}
	return table(rows) + fmt.Sprintf("\nAt %d HTTPS connections a second, each adds %.0f µs of CPU time to Sallyport's processes, and %.0f µs to Cilium's agents.\n",
		perSecond, 1e6*ownProcesses, 1e6*ciliumsProcesses), nil
}

func (b *bench) rivalRatios(ctx context.Context, own, base *pair) ([]compared, error) {
	all := make([]compared, len(rivalColumns))
	for k, col := range rivalColumns {
		for n := range warmUpTrials + b.trials {
			times, err := col.trial(ctx, [2]*pair{own, base})
			if err != nil {
				return nil, fmt.Errorf("%s: %w", col.title, err)
			}
			if n >= warmUpTrials {
				all[k].add(times[0], times[1])
			}
		}
	}
	return all, nil
}

func (r *rivals) close() error {
	for _, p := range r.pairs {
		p.close()
	}
	return r.Close()
}

// open applies a policy, starts its pod, and waits until the destination sees the pod as source.
func (r *rivals) open(ctx context.Context, name, policy string, to, source netip.Addr) (*pair, error) {
	if err := cluster.Await(ctx, os.Stderr, func() error { // until the CRD is served
		_, err := r.API.Kubectl(ctx, policy+"\n---\n"+fmt.Sprintf(rivalPod, name, cluster.PodImage), "apply", "-f", "-")
		return err
	}); err != nil {
		return nil, err
	}
	from, err := r.PodNamespace(ctx, name)
	if err != nil {
		return nil, err
	}
	if err := cluster.Await(ctx, os.Stderr, func() error {
		seen, err := from.Run("bash", "-c", fmt.Sprintf("timeout 2 head -n 1 < /dev/tcp/%s/%d", to, lab.TCPPort))
		if at, _ := netip.ParseAddrPort(strings.TrimSpace(seen)); err == nil && at.Addr() != source {
			err = fmt.Errorf("the pod %s is seen as %s", name, seen)
		}
		return err
	}); err != nil {
		return nil, err
	}
	p, err := r.world.pairFrom(from, netip.AddrPortFrom(to, pathPort))
	if err == nil {
		r.pairs = append(r.pairs, p)
	}
	return p, err
}

func (r *rivals) install(ctx context.Context, vip netip.Addr) error {
	if _, err := r.API.Kubectl(ctx, "", "label", "node", "n1", "n2", "n3", "gateway=yes"); err != nil {
		return err
	}
	_, err := r.API.Helm(ctx, "install", "sallyport", "charts/sallyport", "--namespace", "sallyport", "--create-namespace", "--wait", "--timeout", "1h",
		"--set", fmt.Sprintf("gateway.vips={%s},gateway.nodeSelector.gateway=yes,gateway.timing=wan", vip),
		"--set", "image.repository="+cluster.Repository+",image.tag="+cluster.Tag)
	return err
}

// awaitFastPath sends datagrams until the pod's node and the holder have some on the fast path.
func (r *rivals) awaitFastPath(ctx context.Context, p *pair) error {
	return cluster.Await(ctx, os.Stderr, func() error {
		for range turnOfPackets {
			if _, err := p.datagram(); err != nil {
				return err
			}
		}
		holder, err := r.world.holder()
		for role, j := range map[lab.Role]int{lab.Gateway: holder, lab.Agent: plainNode} {
			if s, _ := r.world.status(role, j); s.FastPath == nil || s.FastPath.PacketsOut == 0 || s.FastPath.PacketsIn == 0 {
				err = errors.Join(err, fmt.Errorf("the %s of n%d has the fast path %+v", role, j, s.FastPath))
			}
		}
		return err
	})
}

// processTime returns what one paced HTTPS connection adds to the CPU time of the nodes' processes with that name.
func (r *rivals) processTime(ctx context.Context, p *pair, name string) (float64, error) {
	pids := r.Processes(name)
	used := func(exchanges []*exchange) (sum float64, err error) {
		for _, pid := range pids {
			sum -= processTime(pid)
		}
		err = errors.Join(ctx.Err(), p.paced(exchanges))
		for _, pid := range pids {
			sum += processTime(pid)
		}
		return sum, err
	}
	var added trials
	for range turnsPerTrial {
		exchanges, err1 := p.exchanges(perSecond)
		busy, err2 := used(exchanges)
		quiet, err3 := used(nil)
		if err := errors.Join(err1, err2, err3); err != nil {
			return 0, err
		}
		added = append(added, (busy-quiet)/perSecond)
	}
	return max(0, added.median()), nil
}
