// Package inspector inspects the DNS responses that pods receive. A response about a route's hostname waits until its
// addresses are steered, and is then delivered unchanged. Only an address that the VIP's holder does not find by its
// own lookup is replaced: a pod can choose its DNS server, and must not choose the route's destinations.
//
// The agent inspects responses instead of proxying queries. A query therefore keeps its source address, its server and
// its NetworkPolicy, and aliases and DNS over TCP need no special case.
//
// The agent changes a response in a few more ways, which docs/start/developers.md lists:
//
//   - It removes the addresses of a family without a VIP. Connections to them are rejected, and some clients try no
//     other address.
//   - It lowers a TTL to 12 hours, because an address stays steered for a limited time after its last use.
//   - It adds addresses to an empty truncated response, because musl before 1.2.4 does not retry by TCP.
//   - It removes the HTTPS and SVCB records that would lead a client to an address outside the route.
//
// Over TCP, a changed response keeps its original length, by a NULL record that pads the additional section.
package inspector
