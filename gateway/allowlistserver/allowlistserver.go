package allowlistserver

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/allowlist/endpoint"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/priority"
)

// View says how far the gateway's cached cluster state can be trusted.
type View interface {
	// Live is false while the gateway has only the state that it saved in an earlier run.
	Live() bool
	Problems() []cluster.Problem
}

// Group is what this gateway knows about the election among all gateways.
type Group interface {
	// CanBeHeld reports whether a live gateway is configured with the VIP, and no host is known to use it for something else.
	CanBeHeld(vip netip.Addr) bool
	// HasQuorum reports whether any VIP has an elected holder.
	HasQuorum() bool
}

// List serves the allowlist over HTTP: the egress IPs of each route, which partners' firewalls must allow.
type List struct {
	env      part.Env
	view     View
	group    Group
	listen   string
	endpoint *endpoint.Endpoint
	last     atomic.Pointer[func() computedList] // computes the list of the last plan, once; nil before the first plan
}

// computedList is the allowlist of one plan. vipOf maps each egress IP to its VIP, which differs for an address of a block (a
// CIDR of further egress IPs that moves with a VIP).
type computedList struct {
	list  allowlist.List
	vipOf map[netip.Addr]netip.Addr
}

// New returns a List that has no addresses yet. If listen is not empty, the list also gets an HTTP server of its own at that
// address, which serves nothing else.
func New(env part.Env, view View, group Group, listen string) *List {
	l := &List{env: env, view: view, group: group, listen: listen}
	l.endpoint = endpoint.New(l.current)
	return l
}

// Part returns the gateway's task that runs the list's own HTTP server. The Part is empty if there is no such server.
func (l *List) Part() part.Part {
	if l.listen == "" {
		return part.Part{}
	}
	return part.Part{Tasks: []task.Task{{Name: "allowlist", Priority: priority.Urgent, Run: func(ctx context.Context) error {
		return server.ServeOnly(ctx, "--allowlist-listen", l.listen, l.Handlers(), l.env.Log)
	}}}}
}

// Handlers returns the list's HTTP handlers.
func (l *List) Handlers() map[string]http.Handler {
	return map[string]http.Handler{"GET " + endpoint.Path: l.endpoint}
}

// Learn sets the inputs of the list: the cluster state, and the plan (the routes with their VIPs and pods) that was built from it.
func (l *List) Learn(snap cluster.Snapshot, plan cluster.Plan) {
	l.last.Store(new(sync.OnceValue(func() computedList { return listOf(snap, plan) })))
	l.endpoint.Changed()
}

// listOf computes the allowlist. Its cost grows with routes times hostnames, so it runs only when a client asks.
func listOf(snap cluster.Snapshot, plan cluster.Plan) computedList {
	// Empty tells clients that a list without addresses is no mistake. That is certain only if all objects could be read.
	list := allowlist.List{Kind: allowlist.Routes, Empty: len(snap.Routes) == 0 && !snap.Incomplete()}
	vipOf := map[netip.Addr]netip.Addr{}
	for _, route := range plan.Routes {
		entry := allowlist.Entry{Name: route.Name, Addresses: route.EgressIPs()}
		for i, addr := range entry.Addresses {
			vipOf[addr] = route.VIPs[i] // EgressIPs has one address for each VIP, in the same order
		}
		for name, addrs := range snap.Names[route.VIP()] {
			if len(addrs) > 0 && slices.ContainsFunc(route.Hosts, func(h string) bool { return cluster.HostMatches(h, name) }) {
				if entry.Hosts == nil {
					entry.Hosts = map[string][]netip.Addr{}
				}
				entry.Hosts[name] = addrs
			}
		}
		list.Entries = append(list.Entries, entry)
	}
	return computedList{list, vipOf}
}

// current returns the list, or false before the first plan. It leaves out the addresses that no gateway can hold. Some other
// host may have such an address, and partners' firewalls would then allow that host. List.Doubt tells clients why the list may
// be out of date.
func (l *List) current() (allowlist.List, bool) {
	get := l.last.Load()
	if get == nil {
		return allowlist.List{}, false
	}
	last := (*get)()
	list := last.list
	list.Entries = slices.Clone(list.Entries)
	cannotBeHeld := func(addr netip.Addr) bool { return !l.group.CanBeHeld(last.vipOf[addr]) }
	for i, entry := range list.Entries {
		if slices.ContainsFunc(entry.Addresses, cannotBeHeld) {
			list.Entries[i].Addresses = slices.DeleteFunc(slices.Clone(entry.Addresses), cannotBeHeld)
			if !l.group.HasQuorum() {
				list.Doubt = "this gateway cannot hold a VIP of the route " + entry.Name + ", and has not heard from the other gateways"
			}
		}
	}
	if problems := l.view.Problems(); !l.view.Live() {
		list.Doubt = "this gateway has only the cluster state that it saved in an earlier run"
	} else if len(problems) > 0 {
		list.Doubt = problems[0].String()
	}
	return list, true
}
