// Package answer inspects the DNS responses that pods receive. A response about a route's host waits until its
// addresses are steered, and then goes on as the pod's DNS server sent it. Only an address that the VIP's holder does
// not find by its own lookup is replaced: a pod can choose its DNS server, and must not choose the route's destinations.
//
// The agent inspects responses instead of proxying queries. A query therefore keeps its source address, its server and
// its NetworkPolicy, and aliases and DNS over TCP need no special case.
package answer
