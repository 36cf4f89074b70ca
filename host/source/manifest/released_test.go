package manifest

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/internal/inet"
)

// Gateways of two versions side by side must agree on all of it, the routes' numbers included.
func TestReleasedManifestsMeanTheSame(t *testing.T) {
	released.Each(t, "manifests", func(t *testing.T, path string) {
		snap, err := Load(path)
		if err != nil {
			t.Fatal(err)
		}
		plan, _ := cluster.Build(snap, nil)
		plan = withoutImplied(plan)
		lines := []string{fmt.Sprint("VIPs ", plan.VIPs), fmt.Sprint("nodes ", plan.Peers)}
		for _, r := range plan.Routes {
			lines = append(lines, fmt.Sprintf("route %s has number %d and VIP %s, fail open %t, exclusive %t, audit %t", r.Name, r.ID, r.VIP(), r.FailOpen, r.Exclusive, r.Audit))
			for _, vip := range r.VIPs[1:] {
				lines = append(lines, fmt.Sprintf("route %s has the second VIP %s", r.Name, vip))
			}
			if r.Limits != (cluster.Limits{}) {
				lines = append(lines, fmt.Sprintf("route %s has the limits %+v", r.Name, r.Limits))
			}
			for _, host := range r.Hosts {
				lines = append(lines, fmt.Sprintf("route %s takes the host %s", r.Name, host))
			}
			for _, d := range r.Destinations {
				lines = append(lines, fmt.Sprintf("route %s takes %s except %v, ports %v", r.Name, d.CIDR, exceptions(d, plan), d.Ports))
			}
		}
		for _, p := range plan.Pods {
			for rank, r := range p.Routes {
				lines = append(lines, fmt.Sprintf("pod %s/%s at %s on %s leaves by %s, as choice %d", p.Namespace, p.Name, p.Addr, p.Node, plan.Routes[r].Name, rank+1))
				if pool := plan.Routes[r].Pool(inet.FamilyOf(p.Addr)); pool.Pooled() {
					lines = append(lines, fmt.Sprintf("pod %s/%s at %s uses %s of the pool of %s", p.Namespace, p.Name, p.Addr, pool.VIPFor(p), pool.Name))
				}
			}
		}
		for _, m := range plan.Members {
			lines = append(lines, fmt.Sprintf("answers for %s go to %s", m.Addr, m.Node))
		}
		for _, c := range plan.Callbacks {
			lines = append(lines, fmt.Sprintf("callers %v of %s, protocol %d, port %d reach Service %s at %v", c.From, c.VIP, c.Protocol, c.Port, c.Service, c.Pods))
			if c.Affinity > 0 {
				lines = append(lines, fmt.Sprintf("callers of %s, port %d keep their pod for %s", c.VIP, c.Port, c.Affinity))
			}
		}
		released.Means(t, path, "plan", lines)
	})
}

// withoutImplied returns the plan of the listed destinations, which is what the records have.
func withoutImplied(plan cluster.Plan) cluster.Plan {
	for i, r := range plan.Routes {
		plan.Routes[i].Destinations = slices.DeleteFunc(r.Destinations, cluster.Destination.Implied)
	}
	for i, p := range plan.Pods {
		plan.Pods[i].Routes = slices.DeleteFunc(slices.Clone(p.Routes), func(i int) bool {
			r := plan.Of(inet.FamilyOf(p.Addr)).Routes[i]
			return len(r.VIPs)+len(r.Hosts)+len(r.Destinations) == 0
		})
	}
	return plan
}

// exceptions returns all that a destination leaves out, as the records have it: sorted, and none inside another.
func exceptions(d cluster.Destination, plan cluster.Plan) (all []netip.Prefix) {
	for _, p := range slices.SortedFunc(slices.Values(slices.Concat(d.Except, plan.Excluded)), netip.Prefix.Compare) {
		if d.CIDR.Overlaps(p) && !slices.ContainsFunc(all, p.Overlaps) {
			all = append(all, p)
		}
	}
	return all
}
