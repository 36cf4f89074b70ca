package inspector

import (
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
)

// SVCB and HTTPS records (service bindings, RFC 9460) can give a client addresses too, in their ipv4hint and ipv6hint. This
// file keeps them from leading a pod to an address that the node does not steer (send through the VIP).

// bindingSets returns the address hints of a response's SVCB or HTTPS records, one set for each family. A set is empty if there
// are no hints of its family. chain is the queried name, followed by its CNAME targets. kind is the record type.
func (c *inspection) bindingSets(chain []string, kind uint16) (sets []*addressSet) {
	var hints []netip.Addr
	for _, rr := range c.Answer {
		_, some := bindingOf(rr)
		hints = append(hints, some...)
	}
	// A query for a non-default port has labels such as _8443._https before the hostname (RFC 9460, 2.3). host lacks them.
	host := chain[0]
	for strings.HasPrefix(host, "_") {
		_, host, _ = strings.Cut(host, ".")
	}
	// Find the routes' FQDN destinations that the name belongs to. If there are none, try the name without those labels.
	matches := c.match(chain)
	if len(matches) == 0 && host != chain[0] {
		matches = c.match([]string{host})
	}
	for _, family := range []dnscache.Family{dnscache.IPv4, dnscache.IPv6} {
		addrs := slices.DeleteFunc(slices.Clone(hints), func(a netip.Addr) bool { return !family.Has(a) })
		sets = append(sets, &addressSet{owner: chain[len(chain)-1], kind: kind, addrs: addrs, matches: matches})
	}
	return sets
}

// correctBindings removes the SVCB and HTTPS records that could make a client bypass the VIP. The client then uses the A and AAAA
// records (RFC 9460, 3). A record is removed in these cases:
//
//   - Its target is another name, as in "api.example HTTPS 1 cdn.other.example". The matched hostname and the names of the
//     response's CNAME chain do not count as other names.
//   - One of its hints is an address that the node's rules neither steer nor block.
func (c *inspection) correctBindings(set *addressSet) {
	// set.owner and set.kind are the records' DNS name and type. signed means that they have a DNSSEC signature.
	isSafe, chain, signed := c.safeToOffer(set.matches), c.chainFromQuestion(), c.signed(set.owner, set.kind)
	c.edit(set.owner, set.kind, func(rr dns.RR) dns.RR { // returning nil removes the record
		target, hints := bindingOf(rr)
		leadsToOtherName := target != "" && target != set.matches[0].name && !slices.Contains(chain, target)
		if leadsToOtherName || slices.ContainsFunc(hints, func(a netip.Addr) bool { return !isSafe(a) }) {
			c.unsafe = true // the response must not be delivered unchanged
			return nil
		}
		// Also remove the record if a hint is of an address family in which the route has no VIP, because the node would reject
		// that connection. This is only a convenience, and so not worth breaking a DNSSEC signature.
		if !signed && slices.ContainsFunc(hints, func(a netip.Addr) bool { return !c.hasVIPForFamily(set.matches, a) }) {
			return nil
		}
		return rr
	})
}

// bindingOf returns the target and the address hints of an SVCB or HTTPS record. The target is "" if it is the record's own name.
func bindingOf(rr dns.RR) (target string, hints []netip.Addr) {
	binding, is := rr.(*dns.SVCB)
	if https, isHTTPS := rr.(*dns.HTTPS); isHTTPS {
		binding, is = &https.SVCB, true
	}
	if !is {
		return "", nil
	}
	for _, value := range binding.Value {
		var ips []net.IP
		switch v := value.(type) {
		case *dns.SVCBIPv4Hint:
			ips = v.Hint
		case *dns.SVCBIPv6Hint:
			ips = v.Hint
		}
		for _, ip := range ips {
			addr, _ := netip.AddrFromSlice(ip)
			hints = append(hints, addr.Unmap())
		}
	}
	return lookup.Canonical(binding.Target), hints
}
