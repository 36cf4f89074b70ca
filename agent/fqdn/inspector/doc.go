// Package inspector inspects the DNS responses that pods receive. A response about a route's hostname waits until the node's
// rules send connections to its addresses through the VIP ("steer" them), and is then normally delivered unchanged. The VIP's
// holder looks the name up too, and the agent replaces an address that the holder does not find with one that it has found.
// Otherwise a pod could add destinations to the route by choosing its own DNS server.
//
// The agent inspects responses instead of proxying queries. A query therefore keeps its source address, its server and
// its NetworkPolicy, and aliases and DNS over TCP need no special case.
//
// The agent changes a response in a few more ways, which docs/start/developers.md lists:
//
//   - It removes the addresses of a family in which the route has no VIP. Connections to them are rejected, and some
//     clients try no other address.
//   - It caps TTLs at 12 hours, because an address stays steered for a limited time after its last use.
//   - It adds addresses to an empty truncated response, because musl before 1.2.4 does not retry by TCP.
//   - It removes the HTTPS and SVCB records that would lead a client to an address outside the route.
//
// Over TCP, a changed response keeps its original length, by a NULL record that pads the additional section.
package inspector
