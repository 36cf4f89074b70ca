package inspector

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/internal/escape"
)

// This file records the misconfigurations that the inspection of pods' DNS responses reveals, and reports them in the status.
// The VIP's holder resolves the same names, and must confirm an address before the agent passes it on to a pod.

const (
	// reportedFor is how long a finding is reported after it was last seen.
	reportedFor = 5 * time.Minute
	// disagreeFor is how long a pod's DNS server and the holder's may disagree before that is reported. Two caching servers
	// normally disagree for the length of a TTL.
	disagreeFor = time.Minute
)

// Findings are the misconfigurations that DNS responses have revealed. There is at most one of a kind for each hostname of a
// route.
type Findings struct {
	mu          sync.Mutex
	unconfirmed map[hostKey]finding // a DNS response had an address that the holder does not find
	tooDeep     map[hostKey]finding // a name has more labels than a * wildcard matches
}

type hostKey struct{ route, host string }

// source is the pod that got a response, and the DNS server that sent it.
type source struct{ pod, server netip.Addr }

// finding is one misconfiguration: the DNS name, and when it was first and last seen.
type finding struct {
	name        string
	from        source
	first, last time.Time
	outcome
}

// outcome is what became of the addresses of one response.
type outcome struct {
	unconfirmed  netip.Addr     // an address that was withheld from the pod; zero if the holder confirmed all
	gotNoAddress bool           // the response was left without any address
	record       *dnscache.Name // the holder's addresses for the name; may be nil
	err          error          // why the holder did not confirm the address
}

// record stores a finding if the response had an unconfirmed address. Otherwise it clears the finding for that name and server. m
// is the route's hostname that the response belongs to.
func (f *Findings) record(m match, from source, o outcome) {
	f.mu.Lock()
	defer f.mu.Unlock()
	key, now := hostKey{m.route.Name, m.Host}, time.Now()
	before, found := f.unconfirmed[key]
	isSameAnswer := before.name == m.name && before.from.server == from.server
	seenBefore := found && isSameAnswer && now.Sub(before.last) < reportedFor
	if !o.unconfirmed.IsValid() {
		if seenBefore {
			delete(f.unconfirmed, key)
		}
		return
	}
	next := finding{name: m.name, from: from, first: now, last: now, outcome: o}
	// If the same server has disagreed about this name before, keep the earlier start time. The exception is a name for which the
	// holder has found new addresses since then. Its addresses change from one answer to the next, as on a CDN, so the two
	// servers do not really disagree.
	isNewer := func(a dnscache.Address) bool { return a.Since.After(before.first) }
	if seenBefore && (o.record == nil || !slices.ContainsFunc(o.record.Addresses, isNewer)) {
		next.first = before.first
	}
	if f.unconfirmed == nil {
		f.unconfirmed = map[hostKey]finding{}
	}
	f.unconfirmed[key] = next
}

// noteTooDeep records a name that has too many labels for a * wildcard. For example, *.example.com does not match
// a.b.example.com, but **.example.com would.
func (f *Findings) noteTooDeep(hosts []fqdnDestination, name string) {
	i := slices.IndexFunc(hosts, func(h fqdnDestination) bool {
		return strings.HasPrefix(h.Host, "*.") && strings.HasSuffix(name, h.Host[1:])
	})
	if i < 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.tooDeep == nil {
		f.tooDeep = map[hostKey]finding{}
	}
	f.tooDeep[hostKey{hosts[i].route.Name, hosts[i].Host}] = finding{name: name, last: time.Now()}
}

// Problems report the names on which two DNS servers disagree: the one that a pod uses, and the one that the gateways use. If the
// pod still got some address, the disagreement must have lasted for disagreeFor.
func (f *Findings) Problems(node string, routes []cluster.PlannedRoute) (problems []cluster.Problem) {
	for key, found := range f.pruneAndCopy(&f.unconfirmed, routes) {
		result := "so the pod got no address"
		if !found.gotNoAddress {
			if result = "so the pod got the gateways' addresses instead"; found.last.Sub(found.first) < disagreeFor {
				continue
			}
		}
		why := "the gateways' DNS server does not return it"
		if found.err != nil {
			why = escape.Brief(found.err.Error(), 300)
		}
		problems = append(problems, key.problem(cluster.DNSServersDisagree, fmt.Sprintf(
			"DNS server %s gave pod %s on Node %s the address %s for %s, which the VIP's holder could not confirm (%s), %s: "+
				"give the gateways a --names-server that agrees with the pod's, or add the partner's cidr to the route; "+
				"if the pod is itself a DNS server, take it out of the route",
			found.from.server, found.from.pod, node, found.unconfirmed, found.name, why, result)))
	}
	return cluster.SortProblems(problems)
}

// Notes report the names that pods resolve, and that have too many labels for a route's * wildcard.
func (f *Findings) Notes(node string, routes []cluster.PlannedRoute) (notes []cluster.Problem) {
	for key, found := range f.pruneAndCopy(&f.tooDeep, routes) {
		note := key.problem(cluster.NameTooDeep, fmt.Sprintf(
			"a pod on Node %s resolved %s, which is not steered, because * matches only one label: write *%s to match any number",
			node, found.name, key.host))
		notes = append(notes, note)
	}
	return cluster.SortProblems(notes)
}

// pruneAndCopy drops the findings that are old or whose route no longer has the hostname, and returns a copy of the others.
func (f *Findings) pruneAndCopy(all *map[hostKey]finding, routes []cluster.PlannedRoute) map[hostKey]finding {
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(*all, func(key hostKey, found finding) bool {
		hasHost := func(r cluster.PlannedRoute) bool { return r.Name == key.route && slices.Contains(r.Hosts, key.host) }
		return time.Since(found.last) > reportedFor ||
			!slices.ContainsFunc(routes, hasHost)
	})
	return maps.Clone(*all)
}

func (k hostKey) problem(kind *cluster.ProblemKind, message string) cluster.Problem {
	return kind.OnField(cluster.KindRoute.Named(k.route), "spec.destinations[host="+k.host+"]", message)
}
