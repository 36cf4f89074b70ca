package inspector

import (
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
)

// This file rewrites a DNS response about a route's hostname, so that the pod gets only safe addresses. An address is safe if the
// node's rules send its packets through the VIP, or block them because the route has no VIP of that family. The rules have only
// the addresses that the VIP's holder has found by its own lookup. A connection to any other address would bypass the VIP.
//
// These names recur:
//   - A match pairs a route with the hostname by which the response belongs to it. Several routes can match one response.
//   - An addressSet is the response's A or AAAA records of one DNS name, which is called their owner.
//   - c.names.Steered returns a hostname's cache entry (record), with the addresses that the rules have.

// safeToOffer returns a function that reports whether an address is safe for every matching route.
func (c *inspection) safeToOffer(matches []match) func(netip.Addr) bool {
	now := time.Now()
	records := make([]*dnscache.Name, len(matches))
	for i, m := range matches {
		records[i] = c.names.Steered(m.route.VIP(), m.name)
	}
	return func(addr netip.Addr) bool {
		// Routes with different VIPs may list the same hostname. If the holder of one of them has found the address, the rules
		// of all those routes have it.
		var namesWithAddr []string
		for i, m := range matches {
			if records[i].MayOffer(addr, now) {
				namesWithAddr = append(namesWithAddr, m.name)
			}
		}
		// Every matching route must cover the address, by its hostname or by one of its CIDRs.
		lacksAddr := func(m match) bool { return !slices.Contains(namesWithAddr, m.name) && !m.coveredByCIDR(addr) }
		return !slices.ContainsFunc(matches, lacksAddr)
	}
}

// hasVIPForFamily reports whether a matched route has a VIP of the address's family. It is always true for a pod that the agent
// does not know yet (!c.known), which may have no route at all.
func (c *inspection) hasVIPForFamily(matches []match, addr netip.Addr) bool {
	return !c.known || slices.ContainsFunc(matches, func(m match) bool { return m.hasVIPFor(addr) })
}

// rewriteAddresses edits the set's records. It replaces unsafe addresses with safe ones of the same hostname, and removes those
// whose family has no VIP.
func (c *inspection) rewriteAddresses(set *addressSet) {
	safeToOffer, first := c.safeToOffer(set.matches), set.matches[0]
	record := c.names.Steered(first.route.VIP(), first.name)
	isUnusable := func(a netip.Addr) bool { return !safeToOffer(a) || !c.hasVIPForFamily(set.matches, a) }
	safeAddrs := slices.DeleteFunc(record.Current(dnscache.BothFamilies), isUnusable)
	// A replacement must have the set's family, and must not be in the response already.
	replacements := slices.DeleteFunc(slices.Clone(safeAddrs), func(a netip.Addr) bool {
		return a.Is6() != (set.kind == dns.TypeAAAA) || slices.Contains(set.addrs, a)
	})
	if len(set.addrs) == 0 {
		c.fillTruncated(set, replacements)
		return
	}
	// unconfirmed is the last address that was unsafe. inVIPFamily counts the records that pass the test of their address family
	// below. kept counts those of them that stay or are replaced.
	var unconfirmed netip.Addr
	var kept, inVIPFamily int
	signed := c.signed(set.owner, set.kind)
	// edit replaces each record by the function's result, and removes it if that is nil.
	c.edit(set.owner, set.kind, func(rr dns.RR) dns.RR {
		addr, _ := lookup.AddressOf(rr)
		c.unsafe = c.unsafe || !safeToOffer(addr) // if set, the original response must not be delivered
		// Remove an address whose family has no VIP. Keep it if it is safe and has a DNSSEC signature, because a validating
		// resolver fails if records are missing. The node then rejects connections to the address instead.
		if !c.hasVIPForFamily(set.matches, addr) && !(signed && safeToOffer(addr)) {
			return nil
		}
		inVIPFamily++
		if longest := uint32(dnscache.LongestTTL / time.Second); rr.Header().Ttl > longest {
			rr.Header().Ttl, c.changed = longest, true // a signature stays valid (RFC 4035, 5.3.3)
		}
		switch {
		case safeToOffer(addr):
			kept++
			return rr
		case len(replacements) == 0:
			unconfirmed = addr
			return nil
		default:
			unconfirmed, addr, replacements = addr, replacements[0], replacements[1:]
		}
		kept++
		return addressRecord(*rr.Header(), addr)
	})
	if inVIPFamily == 0 {
		return
	}
	// If no address is left for the queried name in either family, answer SERVFAIL. If the other family has addresses, leave
	// the answer empty instead, because musl fails the whole lookup if one family gets SERVFAIL.
	if kept == 0 && len(safeAddrs) == 0 && slices.Contains(c.chainFromQuestion(), set.owner) {
		c.fail()
	}
	if c.known {
		// Record the outcome for the status.
		c.Findings.record(first, c.from, outcome{unconfirmed: unconfirmed, gotNoAddress: kept == 0, record: record, err: c.confirmErr})
	}
}

// hideUnknownTargets keeps the pod from learning a CNAME target that the holder has not seen. The pod could query that target
// directly. The response would belong to no route, and its addresses would bypass the VIP. So the CNAME chain is cut out:
// "api.example CNAME x.cdn.example, x.cdn.example A 203.0.113.5" becomes "api.example A 203.0.113.5".
func (c *inspection) hideUnknownTargets(set *addressSet) {
	m := set.matches[0]
	record := c.names.Steered(m.route.VIP(), m.name)
	if record.HasTargets(m.chain[1:]) { // m.chain is the hostname, followed by its CNAME targets
		return
	}
	// If the cache has no address for the name, the chain stays in two cases:
	//   - The holder has answered the lookup (!c.resultUnknown). The name then really has no address, like that of a DKIM key.
	//   - A cidr of the route covers one of the response's addresses.
	noCachedAddrs := len(record.Current(dnscache.BothFamilies)) == 0
	if noCachedAddrs && (!c.resultUnknown || slices.ContainsFunc(set.addrs, c.safeToOffer(set.matches))) {
		return
	}
	c.unsafe = true
	// Without any cached address, the answer would end up empty, and the resolver would not ask again. So a CNAME or A query
	// gets SERVFAIL, unless the response is truncated. Other types, including AAAA, get the empty answer.
	kind := c.Question[0].Qtype
	failsIfEmpty := kind == dns.TypeCNAME || kind == dns.TypeA
	if noCachedAddrs && !c.Truncated && failsIfEmpty {
		c.fail()
		return
	}
	for _, name := range m.chain[:len(m.chain)-1] {
		c.edit(name, dns.TypeCNAME, func(dns.RR) dns.RR { return nil })
	}
	last := m.chain[len(m.chain)-1]
	for rr := range c.records() {
		if ownedBy(last)(rr) {
			rr.Header().Name = m.chain[0] + "."
		}
	}
}

// fillTruncated adds addresses to a truncated response that has none. The TC bit stays, so a resolver that retries by TCP
// ignores them. musl before 1.2.4 does not retry, and would have no address at all.
func (c *inspection) fillTruncated(set *addressSet, addrs []netip.Addr) {
	const ttl = 5
	for _, addr := range addrs {
		c.Answer, c.changed = append(c.Answer, addressRecord(dns.RR_Header{
			Name: set.owner + ".", Rrtype: set.kind, Class: dns.ClassINET, Ttl: ttl,
		}, addr)), true
	}
}

func addressRecord(header dns.RR_Header, addr netip.Addr) dns.RR {
	if header.Rrtype == dns.TypeA {
		return &dns.A{Hdr: header, A: addr.AsSlice()}
	}
	return &dns.AAAA{Hdr: header, AAAA: net.IP(addr.AsSlice()).To16()}
}
