package cluster

import "slices"

// MostWildcardRules limits the nftables rules for wildcard hostnames, because each takes the agent some kilobytes of memory.
//
// The agent normally inspects the DNS responses for a route's hostnames. While it is down, those responses must be dropped, so
// the rules recognise them by their query name. If the wildcards need more rules than this, a node without a running agent drops
// all responses that the agent would inspect, whatever their name.
const MostWildcardRules = 10_000

// maxLabel and maxName are the longest DNS label and name, in bytes, including the length bytes (RFC 1035, 2.3.4).
const (
	maxLabel = 64
	maxName  = 255
)

// DomainOffsets returns a hostname without its wildcard, and the range of byte offsets at which that domain can begin in the
// QNAME of a matching DNS query. The shortest label takes 2 bytes, and the domain itself takes len(domain)+2. For a hostname
// without a wildcard, both offsets are 0. In a query for a.example.com, for example, example.com begins at offset 2.
func DomainOffsets(host string) (domain string, first, last int) {
	switch domain, depth := CutWildcard(host); depth {
	case OneLabel:
		return domain, 2, maxLabel
	case AnyLabels:
		return domain, 2, maxName - len(domain) - 2
	}
	return host, 0, 0
}

// WildcardRules returns how many nftables rules the wildcards among the hostnames need: one for each offset.
func WildcardRules(hosts []string) (rules int) {
	for _, host := range hosts {
		if _, first, last := DomainOffsets(host); first > 0 {
			rules += last - first + 1
		}
	}
	return rules
}

// TooManyWildcards returns a Problem if the wildcards of all routes together need more than MostWildcardRules. The Problem
// names the route that needs the most.
func TooManyWildcards(s Snapshot) []Problem {
	var found problems
	var all []string
	var largest string
	most := 0
	for _, r := range s.Routes {
		before := len(all)
		for _, d := range r.Destinations {
			if d.Host != "" {
				all = append(all, d.Host)
			}
		}
		if rules := WildcardRules(all[before:]); rules > most || (rules == most && r.Name < largest) {
			most = rules
			largest = r.Name
		}
	}
	slices.Sort(all)
	if rules := WildcardRules(slices.Compact(all)); rules > MostWildcardRules {
		found.add(routeObject(largest), "spec.destinations", WildcardsOverLimit,
			"the wildcards of all routes need %d rules, and the limit is %d, so pods with FQDN destinations resolve no name at all while their node's agent is down: "+
				"use fewer wildcards, or * in place of **", rules, MostWildcardRules)
	}
	return found
}
