package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The oracle of a contained run.

// closedAfter is how long a connection that must fail may try. The proof is the partner's count of wrong sources.
const closedAfter = 200 * time.Millisecond

// unharmed waits until everything works that the flaw does not concern, and the rest fails closed.
func (r *containedRun) unharmed(ctx context.Context) error {
	since := time.Now()
	return r.world.await(ctx, backWithin, r.hostsConnect, r.tenantsAnswered, r.tenantsFailClosed,
		func() error { return r.traffic.keptAnswered(since) },
		func() error { return r.gatewaysReady(ctx) })
}

// serveOnHost makes a host accept connections at all its addresses, except on the tenant's network. No program may run on it yet.
func (r *containedRun) serveOnHost(host string) error {
	listing, err := r.world.Exec(host, "ip", "-oneline", "address", "show", "scope", "global")
	var addrs []netip.Addr
	for line := range strings.Lines(listing) {
		if f := strings.Fields(line); err == nil && f[1] != "tenant" {
			addrs = append(addrs, netip.MustParsePrefix(f[3]).Addr())
		}
	}
	r.addrs[host] = addrs
	return errors.Join(err, r.world.ServeOn(host, addrs...))
}

// hostsConnect opens a TCP connection from each node to each address of each host, and one from an unselected pod of each node.
func (r *containedRun) hostsConnect() error {
	for _, j := range allNodes {
		for host, addrs := range r.addrs {
			for _, addr := range addrs {
				if _, err := r.world.SeenAs(lab.NodeName(j), addr, probeTimeout); err != nil {
					return fmt.Errorf("n%d cannot connect to %s: %w", j, host, err)
				}
			}
		}
		for _, v := range r.families(r.DualPods) {
			if _, err := r.world.SeenAs(podOfA(j), v.of(lab.PublicAddr), probeTimeout); err != nil {
				return fmt.Errorf("traffic that no route selects: %w", err)
			}
		}
	}
	return nil
}

// A tenantPath is a pod's traffic to the partner in one address family.
type tenantPath struct {
	node     int
	pod      string
	to, vip  netip.Addr
	works    bool // otherwise it may fail
	mustFail bool
}

func (r *containedRun) tenantPaths() (paths []tenantPath) {
	hitsA := r.flawed && !r.Spare && r.Flaw.cause != "" && (r.Early || !r.Flaw.sparesA)
	for _, j := range allNodes {
		for _, v := range r.families(r.DualPods) {
			to := v.of(lab.PartnerAddr)
			if v == r.Base || r.DualDestinations {
				hasVIP := v == r.Base || r.DualVIPs
				paths = append(paths, tenantPath{j, podOfB(j), to, v.of(vipOfB), hasVIP && !(r.Flaw.ofFamily && v == r.Family), !hasVIP})
			}
			if v == r.Family || r.DualDestinations {
				// A flaw of some nodes may spare the pods of others, but it always reaches the worker's.
				paths = append(paths, tenantPath{j, podOfA(j), to, r.vipOfA, v == r.Family && !hitsA, v != r.Family || (hitsA && j == workerNode)})
			}
		}
	}
	return paths
}

// tenantsAnswered opens new connections. B keeps its first flows, which must survive everything but its node's boot.
func (r *containedRun) tenantsAnswered() error {
	for _, p := range r.tenantPaths() {
		var err error
		switch vips := []netip.Addr{p.vip}; {
		case p.works && p.pod == podOfB(p.node):
			err = r.traffic.podAnswered(p.node, p.pod, p.to, vips, 0)
		case p.works || (!r.flawed && !p.mustFail):
			err = r.traffic.seenAs(p.pod, p.to, vips)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *containedRun) tenantsFailClosed() error {
	var all errgroup.Group
	for _, p := range r.tenantPaths() {
		if p.pod == podOfA(p.node) {
			// A pod may lack a route to the partner, and then sends nothing.
			_ = r.doomed.keep(p.node, p.to.String(), func() (keptFlow, error) { return r.world.StartEcho(p.pod, p.to, keptEvery) })
		}
		if p.works {
			continue
		}
		all.Go(func() error {
			switch source, err := r.world.SeenAs(p.pod, p.to, closedAfter); {
			case err == nil && source != p.vip:
				return violated("wrong source: %s is seen at %s as %s", p.pod, p.to, source)
			case err == nil && p.mustFail:
				return fmt.Errorf("%s still reaches %s", p.pod, p.to)
			}
			return nil
		})
	}
	return all.Wait()
}

// gatewaysReady returns an error if a gateway is unready. A flaw that was there at a gateway's start may keep one unready,
// which stops a rollout.
func (r *containedRun) gatewaysReady(ctx context.Context) error {
	var errs []error
	for _, j := range r.site.gateways() {
		if !r.flawed || !r.Flaw.takesPair || !slices.Contains(pairNodes, j) {
			errs = append(errs, r.world.Ready(ctx, lab.Gateway, j))
		}
	}
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) == 1 && r.flawed && r.Early {
		return nil
	}
	return errors.Join(errs...)
}
