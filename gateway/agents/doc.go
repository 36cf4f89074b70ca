// Package agents handles a holder's communication with the nodes' agents. The holder probes and notifies the nodes by pings
// through the tunnel, and the agents report to a TCP port of the VIP. If an agent has reported, its node counts as working even
// if it does not reply to a ping.
//
// # The hello
//
// A VIP can have a "block", a CIDR of further egress IPs, and can accept inbound connections. An agent tells the holders of such
// VIPs which VIPs and blocks its rules have. This "hello" is JSON over TCP 7966, and both ends ignore unknown fields, so new
// facts about a node belong there. The response lists the holder's VIPs, so that an agent sends only one hello to each gateway.
// The response also sets the interval, from 5 s to a minute, which keeps a holder at about 100 hellos a second.
//
// A node without an agent sends no hello, nor does one whose firewall closes the port. So the holder pings a node that has sent
// none, and waits one interval before it reports the node as silent. A ping can also ask whether the agent knows a block: its
// sequence number is then the block's hash, and the agent's rules answer only if they have that block.
//
// # Lost connections
//
// After a node's reboot, the holder still has the connections of that node's pods. An agent that starts without rules therefore
// fetches its pods' TCP connections from each holder, and tells the holder to delete those that the node's own conntrack lacks.
// This needs no clock and no boot ID, and spares the connections that were opened since.
//
// A connection counts as lost only if the node lacks it in two checks, 5 s apart. Two other cases look like a reboot:
//   - The node's conntrack was flushed. The node then drops the partner's packets anyway, so deleting does no harm.
//   - A NOTRACK rule exempts the pod, so that it has no entries on its node. Its next packet restores the holder's entry,
//     provided that SNAT had kept its port.
//
// A masqueraded pod has its node's address, and could pose as the agent. The holder therefore lists and deletes connections only
// for a request with a TTL of 255, which no host has forwarded (RFC 5082). A node behind a router instead presents a secret that
// the holder has sent to it in a ping (see ticket.go in package holderapi).
package agents
