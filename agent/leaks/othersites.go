package leaks

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A hostname can get an address to which a pod already has a connection, as on a CDN. The agent delays each DNS response until its
// addresses are steered, so the pod has opened that connection for another site. The exception is a connection that is older than
// the pod's route to the hostname: the pod may have opened that one for the hostname itself.
//
// Only TCP connections are spared. Other flows move to the VIP without a reset.

// otherSites has the evidence by which the first search after a change tells these two apart.
type otherSites struct {
	newAddrs map[netip.Addr]bool // the addresses that resolved hostnames have got since the last search
	gained   map[netip.Addr]bool // the running pods that have gained a hostname since the last search
	// older has the IDs of the connections that were open when their pod gained a hostname, by the pod's address.
	older map[netip.Addr]map[uint64]bool
	// inKernel is when the last change was applied. It is zero while an apply runs.
	inKernel time.Time
}

func (s otherSites) awaitSearch() bool {
	return !s.inKernel.IsZero() && len(s.newAddrs)+len(s.gained) > 0
}

// searched forgets the changes that a search has covered.
func (s otherSites) searched(began time.Time) {
	if s.awaitSearch() && !began.Before(s.inKernel) {
		clear(s.newAddrs)
		clear(s.gained)
	}
}

// has reports whether a suspect that no earlier search has found goes to another site.
func (s otherSites) has(c Connection) bool {
	return c.Protocol == cluster.TCP && s.newAddrs[c.To.Addr()] && !s.older[c.Pod][c.ID]
}

// noteGainedHostnames finds the pods whose connections may be older than a hostname, and reports whether there are any.
func (d *Detector) noteGainedHostnames(before cluster.Plan) (found bool) {
	plan := d.view.Plan
	for addr := range d.sites.older {
		if d.newPods[addr] || len(routesOf(plan, addr)) == 0 {
			delete(d.sites.older, addr)
		}
	}
	for _, pod := range plan.Pods {
		if _, graced := d.grace.ofPod[pod.Addr]; d.newPods[pod.Addr] && !graced {
			continue // it has had its routes from the start
		}
		had := routesOf(before, pod.Addr)
		isNew := func(host string) bool {
			return !slices.ContainsFunc(had, func(r int) bool { return slices.Contains(before.Routes[r].Hosts, host) })
		}
		if slices.ContainsFunc(pod.Routes, func(r int) bool { return slices.ContainsFunc(plan.Routes[r].Hosts, isNew) }) {
			d.sites.gained[pod.Addr] = true
			found = true
		}
	}
	return found
}

// Saw records a connection that is not steered. A search calls it for each one that it reads, before it calls Judge.
func (d *Detector) Saw(c Connection) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.sites.gained[c.Pod] || c.Protocol != cluster.TCP {
		return
	}
	if d.sites.older[c.Pod] == nil {
		d.sites.older[c.Pod] = map[uint64]bool{}
	}
	d.sites.older[c.Pod][c.ID] = true
}

// otherSiteAddrs returns the addresses to which pods have connections for other sites.
func (d *Detector) otherSiteAddrs() (addrs []netip.Addr) {
	for _, v := range d.verdicts {
		if v.cause == toOtherSite {
			addrs = append(addrs, v.to)
		}
	}
	return cluster.SortedAddrs(addrs)
}
