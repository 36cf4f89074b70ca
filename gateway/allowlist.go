package gateway

import (
	"net/http"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/allowlist"
	"github.com/sallyport/sallyport/allowlist/endpoint"
	"github.com/sallyport/sallyport/cluster"
)

// publishAllowlist updates the list of addresses that partners must admit. The caller holds r.mu.
func (r *Replica) publishAllowlist(snap cluster.Snapshot, plan cluster.Plan) {
	list := allowlist.List{Kind: allowlist.Routes, Empty: len(snap.Routes) == 0 && !snap.Doubtful()}
	for _, route := range plan.Routes {
		entry := allowlist.Entry{Name: route.Name, Addresses: route.EgressIPs()}
		for name, addrs := range snap.Names[route.VIP()] {
			if len(addrs) > 0 && slices.ContainsFunc(route.Hosts, func(h string) bool { return cluster.HostTakes(h, name) }) {
				if entry.Hosts == nil {
					entry.Hosts = map[string][]netip.Addr{}
				}
				entry.Hosts[name] = addrs
			}
		}
		list.Entries = append(list.Entries, entry)
	}
	r.admitted = &list
	r.allowlist.Changed()
}

// currentAllowlist returns the addresses that partners must admit, or false before the first view.
func (r *Replica) currentAllowlist() (allowlist.List, bool) {
	r.mu.Lock()
	admitted := r.admitted
	r.mu.Unlock()
	if admitted == nil {
		return allowlist.List{}, false
	}
	list := *admitted
	if problems := r.view.Problems(); !r.view.Live() {
		list.Doubt = "this gateway has only the cluster state that it saved in an earlier run"
	} else if len(problems) > 0 {
		list.Doubt = problems[0].String()
	}
	return list, true
}

// Handlers returns the HTTP handlers that a gateway serves in addition to those of every program.
func (r *Replica) Handlers() map[string]http.Handler {
	return map[string]http.Handler{"GET " + endpoint.Path: r.allowlist}
}
