package inspector

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/internal/semaphore"
)

const (
	// holdTimeout is how long a response may wait for the holder. Resolvers give up after 5 s.
	holdTimeout = 3 * time.Second
	// MostHeld is how many responses may wait for a holder at a time, and mostHeldForPod is the limit for any one pod.
	MostHeld, mostHeldForPod = 2048, 256
)

// Names is the node's cache of the addresses of the routes' hostnames. Each VIP's holder resolves those hostnames, and the node
// copies the results. An address is "steered" once the node's rules send the connections to it into the tunnel.
type Names interface {
	// Steered returns a name's record with the addresses that are steered to the VIP, or nil.
	Steered(vip netip.Addr, name string) *dnscache.Name
	// LeadingTo returns the names whose CNAME chain has the target.
	LeadingTo(target string) []string
	// Confirm has the VIP's holder look a name up, and returns when the resulting addresses are steered. Any error other than a
	// dnscache.LookupError means that the result is unknown.
	Confirm(ctx context.Context, vip netip.Addr, claim dnscache.Claim) error
}

// Inspector decides whether a DNS response may reach a pod unchanged. It delays a response about a route's hostname until the
// VIP's holder has confirmed the addresses by its own lookup, and the node steers them.
type Inspector struct {
	names        Names
	destinations atomic.Pointer[podDestinations] // each pod's FQDN destinations, as of the last SetRoutes
	waitingSlots *semaphore.Semaphore            // limits the responses that wait for a holder
	Aliases      *Aliases                        // the DNS names that no route lists, but whose CNAME chain leads to a route's hostname
	Findings     *Findings                       // the misconfigurations that responses have revealed
}

// New returns an Inspector that passes all responses until SetRoutes is called. It calls newAlias when Aliases has grown.
func New(names Names, newAlias func()) *Inspector {
	in := &Inspector{
		names: names, waitingSlots: semaphore.New(MostHeld, mostHeldForPod),
		Aliases: &Aliases{grown: newAlias}, Findings: &Findings{},
	}
	in.destinations.Store(&podDestinations{})
	return in
}

// SetRoutes sets the routes and pods. routes are those from which the plan was built, and known lists all pods of the node.
func (in *Inspector) SetRoutes(routes []cluster.Route, plan cluster.Plan, known []netip.Addr) {
	in.destinations.Store(newPodDestinations(routes, plan, known))
}

// Verdict is what becomes of a response. The zero value passes it unchanged.
type Verdict struct {
	// Replacement is the response to deliver instead, if there is one.
	Replacement []byte
	// Unsafe means that the response must not be delivered as it is. It has an address that is not steered, or a CNAME
	// target that the holder has not found.
	Unsafe bool
	// Late means that the replacement is a SERVFAIL only because the holder did not answer in time. Over UDP the caller
	// does not send that SERVFAIL, because the pod's resolver asks again if it gets no response.
	Late bool
}

// Inspect judges a response from a server to a pod. It may wait for holdTimeout.
func (in *Inspector) Inspect(ctx context.Context, pod, server netip.Addr, message []byte) Verdict {
	hosts, known := in.destinations.Load().hostsOf(pod) // see the fields of inspection
	r := parse(message)
	if len(hosts) == 0 || r == nil {
		return Verdict{}
	}
	c := inspection{Inspector: in, response: r, hosts: hosts, known: known, from: source{pod, server}}
	sets := c.addressSets()
	if claims := c.neededLookups(sets); len(claims) > 0 {
		release := in.waitingSlots.Acquire(pod)
		if release == nil {
			return Verdict{Unsafe: true} // the pod will ask again
		}
		defer release()
		// If ctx ends during the wait, the agent is stopping. The pod will ask again, and the agent's next run then gets the
		// holder's answer.
		if c.confirm(ctx, claims); ctx.Err() != nil {
			return Verdict{Unsafe: true}
		}
	}
	for _, set := range sets {
		switch set.kind {
		case dns.TypeA, dns.TypeAAAA:
			// Keep the addresses that are not steered from reaching the pod.
			c.rewriteAddresses(set)
		case dns.TypeHTTPS, dns.TypeSVCB:
			// These records are service bindings (RFC 9460). Remove those that would lead the client to another name, or to an
			// address that is not steered.
			c.correctBindings(set)
		}
	}
	for _, set := range sets {
		// Hide the CNAME targets that the holder has not seen. The pod could query one directly, and so bypass the VIP.
		c.hideUnknownTargets(set)
	}
	if !r.changed {
		return Verdict{}
	}
	return Verdict{Replacement: r.pack(), Unsafe: c.unsafe, Late: c.timedOut && r.Rcode == dns.RcodeServerFailure}
}

// inspection is the state of Inspect for one response.
type inspection struct {
	*Inspector
	*response
	hosts []fqdnDestination // those of the pod's routes; of all routes if known is false
	known bool              // the last SetRoutes has listed the pod
	from  source

	confirmErr    error // why the holder did not confirm the response's addresses
	timedOut      bool  // holdTimeout has expired
	resultUnknown bool  // the holder's result for a lookup is unknown
	unsafe        bool  // see Verdict.Unsafe
}

// match is a route's FQDN destination, and the DNS name that it matches.
type match struct {
	fqdnDestination
	name string
	// chain is the part of the response's CNAME chain that belongs to the destination. It normally begins with name. But say that
	// name is known to be a CNAME for cdn.example, and the pod has asked for cdn.example directly. Then chain begins with
	// cdn.example.
	chain []string
}

// addressSet is the address records of one name and type, with the FQDN destinations that they belong to.
type addressSet struct {
	owner   string // the records' DNS name
	kind    uint16 // the record type, such as dns.TypeA
	addrs   []netip.Addr
	matches []match
}

// addressSets returns the sets that belong to a route's hostname. A response with only CNAME records yields one set without
// addresses, and so does a response that was truncated before its first address.
func (c *inspection) addressSets() (sets []*addressSet) {
	for rr := range c.records() {
		addr, is := lookup.AddressOf(rr)
		if !is {
			continue
		}
		owner, kind := lookup.Canonical(rr.Header().Name), rr.Header().Rrtype
		i := slices.IndexFunc(sets, func(s *addressSet) bool { return s.owner == owner && s.kind == kind })
		if i < 0 {
			i, sets = len(sets), append(sets, &addressSet{owner: owner, kind: kind, matches: c.match(c.chainTo(owner))})
		}
		sets[i].addrs = append(sets[i].addrs, addr)
	}
	// Add the sets for responses that have no address records, or that have service bindings.
	switch chain, kind := c.chainFromQuestion(), c.Question[0].Qtype; {
	case c.Rcode != dns.RcodeSuccess:
	case kind == dns.TypeHTTPS || kind == dns.TypeSVCB:
		sets = append(sets, c.bindingSets(chain, kind)...)
	// If the loop above has found address records, no set without addresses is needed.
	case len(sets) > 0:
	case c.Truncated && (kind == dns.TypeA || kind == dns.TypeAAAA):
		sets = append(sets, &addressSet{owner: chain[len(chain)-1], kind: kind, matches: c.match(chain)})
	case len(chain) > 1:
		sets = append(sets, &addressSet{owner: chain[len(chain)-1], kind: dns.TypeCNAME, matches: c.match(chain)})
	}
	return slices.DeleteFunc(sets, func(s *addressSet) bool { return len(s.matches) == 0 })
}

// match returns the FQDN destinations that a CNAME chain belongs to. It first looks for destinations that match one of the
// chain's names. If there are none, the pod may have asked for a destination's CNAME target directly. So it then looks for
// destinations that are known to lead to one of those names.
func (c *inspection) match(chain []string) []match {
	found := matchHosts(c.hosts, chain)
	for i := range found {
		found[i].chain = chain[slices.Index(chain, found[i].name):]
	}
	for at := 0; len(found) == 0 && at < len(chain); at++ {
		found = matchHosts(c.hosts, c.names.LeadingTo(chain[at]))
		for i := range found {
			found[i].chain = chain[at:]
		}
	}
	switch {
	case len(found) == 0 && c.known:
		// Record a likely mistake in the route: *.example does not match a.b.example, but **.example would.
		c.Findings.noteTooDeep(c.hosts, chain[0])
	case len(found) > 0 && found[0].name != chain[0] && chain[0] == c.question():
		// The pod has asked for a name that no route lists, and that name leads to a route's hostname.
		c.Aliases.add(chain[0], c.hosts)
	}
	return found
}

// pendingLookup asks a VIP's holder to confirm a Claim by its own lookup. The Claim is what a response says about a hostname.
type pendingLookup struct {
	vip netip.Addr
	dnscache.Claim
}

// neededLookups returns the lookups to ask of the holders. A lookup is needed for addresses or CNAME targets that the holder has
// not confirmed yet. A name that matches a wildcard also needs one from time to time, to tell the holder that pods still use it.
func (c *inspection) neededLookups(sets []*addressSet) (claims []pendingLookup) {
	now := time.Now()
	for _, set := range sets {
		for _, m := range set.matches {
			isOfAddresses := set.kind == dns.TypeA || set.kind == dns.TypeAAAA
			if len(set.addrs) == 0 && len(m.chain) == 1 && !isOfAddresses {
				continue // the set has neither an address nor a CNAME target to confirm
			}
			n := c.names.Steered(m.route.VIP(), m.name)
			// The claim leaves out the addresses that pods may already be given.
			claim := dnscache.Claim{
				Name: m.name, Targets: m.chain[1:],
				Addrs: slices.DeleteFunc(slices.Clone(set.addrs), func(a netip.Addr) bool { return n.MayOffer(a, now) }),
			}
			if m.chain[0] != m.name {
				// The pod has asked for a CNAME target of the hostname, not for the hostname itself.
				claim.Via = m.chain[0]
			}
			if !n.Confirms(claim, now) || n.LastQueryIsOld(now) {
				claims = append(claims, pendingLookup{m.route.VIP(), claim})
			}
		}
	}
	return claims
}

// confirm asks the holders for the lookups, and waits up to holdTimeout until their results are steered.
func (c *inspection) confirm(ctx context.Context, claims []pendingLookup) {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	for _, claim := range claims {
		if err := c.names.Confirm(ctx, claim.vip, claim.Claim); err != nil {
			c.confirmErr, c.timedOut = errors.Join(c.confirmErr, err), ctx.Err() != nil
			c.resultUnknown = c.resultUnknown || !errors.As(err, new(dnscache.LookupError))
		}
	}
}
