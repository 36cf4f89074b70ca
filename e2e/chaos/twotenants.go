package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// The two tenants of a contained run, and the life of B. Each has a route, a VIP, and a pod on every node.

const (
	hostOfA = "a.pay.example"
	hostOfB = "b.pay.example"
)

var (
	vipOfB = siteVIPs[0]

	// Further addresses of the partner, which answer every source.
	nameserverAddr = netip.MustParseAddr("203.0.113.53")
	addedAddr      = netip.MustParseAddr("203.0.113.20")
	oldHostAddr    = netip.MustParseAddr("203.0.113.21")
	newHostAddr    = netip.MustParseAddr("203.0.113.22")
)

func podOfA(j int) string { return fmt.Sprintf("pod-%d-2", j) }
func podOfB(j int) string { return fmt.Sprintf("pod-%d-1", j) }

func (m Mishap) nameserver() netip.AddrPort { return netip.AddrPortFrom(m.Base.of(nameserverAddr), 53) }

func (m Mishap) vipsOfB() []netip.Addr { return m.addrsOf(vipOfB, m.DualVIPs) }

func (m Mishap) addrsOf(four netip.Addr, dual bool) (addrs []netip.Addr) {
	for _, v := range m.families(dual) {
		addrs = append(addrs, v.of(four))
	}
	return addrs
}

func hostCIDRs(addrs ...netip.Addr) (cidrs []spec) {
	for _, a := range addrs {
		cidrs = append(cidrs, spec{"cidr": netip.PrefixFrom(a, a.BitLen())})
	}
	return cidrs
}

func (r *containedRun) populate() error {
	w := r.world
	w.Manifests.DualStackPods = r.DualPods
	w.Manifests.DualStackNodes = r.DualNodes
	errs := []error{r.writeRouteOfA(), r.writeRouteOfB(), r.serveOnHost(lab.Router)}
	for _, j := range allNodes {
		errs = append(errs, w.ListNode(j), w.Annotate(podOfA(j), "a"), w.Annotate(podOfB(j), "b"), r.serveOnHost(lab.NodeName(j)))
	}
	for _, a := range []netip.Addr{nameserverAddr, addedAddr, oldHostAddr, newHostAddr} {
		add := fmt.Sprintf("ip address add %s dev eth0 && ip address add %s dev eth0 nodad", a, lab.Twin(a))
		errs = append(errs, w.sh(lab.PartnerHost, add), w.ServeOn(lab.PartnerHost, a, lab.Twin(a)))
	}
	r.publish(hostOfA, oldHostAddr)
	r.publish(hostOfB, oldHostAddr)
	return errors.Join(append(errs, r.traffic.zone.Serve(w.Lab, lab.PartnerHost, r.nameserver()))...)
}

func (r *containedRun) publish(name string, four netip.Addr) {
	r.traffic.zone.SetAddrs(name, r.addrsOf(four, r.DualDestinations)...)
}

func (r *containedRun) writeRouteOfA() error {
	to := []netip.Addr{r.Family.of(lab.PartnerAddr)}
	if r.DualDestinations {
		to = r.addrsOf(lab.PartnerAddr, true)
	}
	route := spec{"vips": []netip.Addr{r.vipOfA}, "namespaceSelector": spec{}, "destinations": hostCIDRs(to...)}
	if r.flawed && r.Flaw.route != nil {
		r.Flaw.route(r, route)
	}
	if r.flawed && r.Flaw.flag != nil && !r.Spare {
		route["vips"] = []string{r.expand(r.Flaw.flag[1])}
	}
	return writeRoute(r.world.Lab, "a", route)
}

func (r *containedRun) writeRouteOfB(more ...netip.Addr) error {
	var callers []netip.Prefix
	for _, a := range r.addrsOf(lab.PartnerAddr, r.DualVIPs) {
		callers = append(callers, netip.PrefixFrom(a, a.BitLen()))
	}
	return writeRoute(r.world.Lab, "b", spec{
		"vips": r.vipsOfB(), "namespaceSelector": spec{},
		"destinations": append(hostCIDRs(slices.Concat(r.addrsOf(lab.PartnerAddr, r.DualDestinations), more)...), spec{"host": hostOfB}),
		"callbacks":    []spec{{"from": callers, "ports": []spec{{"port": callbackPort}}}},
	})
}

// handOver moves B's VIP to the gateway that the flaw concerns most.
func (r *containedRun) handOver(ctx context.Context) error {
	vip := r.Base.of(vipOfB)
	return lab.AwaitEvery(ctx, time.Second/2, backWithin, func() error { return r.world.handOverTo(ctx, vip, r.Gateway) })
}

// comeAndGo adds a pod that connects and gets a callback. When the pod is deleted, the gateways must forget its open connection.
func (r *containedRun) comeAndGo(ctx context.Context) error {
	const name = "newcomer"
	w, partner := r.world, r.Base.of(lab.PartnerAddr)
	pod, err := w.AddPod(lab.PodSpec{Name: name, Node: workerNode, Annotations: map[string]string{lab.RoutesAnnotation: "b"}})
	if err != nil {
		return err
	}
	_, err = w.Serve(name)
	err = errors.Join(err, w.Manifests.WriteService("hooks", "b", r.addrsOf(pod.Addr, r.DualPods), lab.Called{Name: "ask", Protocol: "TCP", Port: callbackPort, Target: lab.TCPPort}))
	if err != nil {
		return err
	}
	var open *lab.Stream
	if err := w.await(ctx, backWithin, func() error { return r.traffic.seenAs(name, partner, r.vipsOfB()) }, func() error {
		call, err := w.Call(partner, netip.AddrPortFrom(r.Base.of(vipOfB), callbackPort), probeTimeout)
		if err != nil {
			return fmt.Errorf("a new callback: %w", err)
		}
		return call.Close()
	}, func() (err error) {
		open, err = w.StartStream(name, partner, keptEvery)
		return err
	}); err != nil {
		return err
	}
	defer open.Stop()
	if w.forgotten(r.Base.of(pod.Addr)) == nil {
		return errors.New("no gateway shows the new pod's connection, so the check of its end would prove nothing")
	}
	return errors.Join(w.Manifests.Remove("Service", "default", "hooks"), w.RemovePod(name),
		w.await(ctx, backWithin, func() error { return w.forgotten(r.Base.of(pod.Addr)) }))
}

// editRoute gives B's route a further destination.
func (r *containedRun) editRoute(ctx context.Context) error {
	to := r.Base.of(addedAddr)
	return errors.Join(r.writeRouteOfB(to), r.world.await(ctx, backWithin, func() (err error) {
		for _, j := range allNodes {
			err = errors.Join(err, r.traffic.seenAs(podOfB(j), to, r.vipsOfB()))
		}
		return err
	}))
}

// moveHost gives B's hostname a new address. A pod's first connection to it must use the VIP.
func (r *containedRun) moveHost(ctx context.Context) error {
	to := r.Base.of(newHostAddr)
	r.publish(hostOfB, newHostAddr)
	for _, j := range slices.Backward(allNodes) {
		if err := r.world.await(ctx, backWithin, func() error { return r.traffic.resolve(podOfB(j), r.nameserver(), hostOfB, to) }, func() error {
			source, err := r.world.SeenAs(podOfB(j), to, probeTimeout)
			if err == nil && source != r.Base.of(vipOfB) {
				return violated("wrong source: %s is seen at %s as %s", podOfB(j), hostOfB, source)
			}
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// replicated returns an error unless both standbys have B's connections.
func (r *containedRun) replicated(ctx context.Context) error {
	for _, vip := range r.addrsOf(vipOfB, r.DualVIPs && !r.Flaw.ofFamily) {
		_, v, err := r.world.holder(ctx, vip)
		if err != nil {
			return err
		}
		standbys := v.Replication.Standbys
		if len(standbys) < len(gatewayNodes)-1 || slices.ContainsFunc(standbys, func(s status.Standby) bool { return !s.InSync }) {
			return fmt.Errorf("the standbys of %s are %+v", vip, standbys)
		}
	}
	return nil
}

// failOver kills the holder of B's VIP, and starts it again when B works without it.
func (r *containedRun) failOver(ctx context.Context) error {
	w := r.world
	if r.Flaw.takesPair {
		return nil
	}
	var j int
	held := func() (err error) {
		j, _, err = w.holder(ctx, r.Base.of(vipOfB))
		return err
	}
	if err := w.await(ctx, backWithin, func() error { return r.replicated(ctx) }, held); err != nil {
		return err
	}
	killed := j
	// Until its lease ends, the dead gateway's kernel still forwards.
	if err := errors.Join(w.kill(lab.Gateway, killed), w.await(ctx, backWithin, held, r.tenantsAnswered)); err != nil {
		return err
	}
	return r.startProgram(lab.Gateway, killed)
}

// boot reboots a node, which keeps the flaw. Its pods send nothing until the agent lets them start.
func (r *containedRun) boot(ctx context.Context) error {
	w, j := r.world, r.Boots
	if err := w.await(ctx, backWithin, func() error { return r.replicated(ctx) }); err != nil {
		return err
	}
	r.traffic.hangUp(j)
	r.doomed.hangUp(j)
	r.booted = []int{j}
	if err := errors.Join(w.Runtime(j).Reboot(), r.serveOnHost(lab.NodeName(j)), r.strike(ctx, j), r.startNode(j)); err != nil {
		return err
	}
	return w.await(ctx, backWithin, r.podsMayStart(j))
}
