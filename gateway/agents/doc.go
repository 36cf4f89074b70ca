// Package agents handles a holder's communication with the nodes' agents. The holder probes and notifies the nodes by pings
// through the tunnel, and the agents report to a TCP port of the VIP. If an agent has reported, the holder ignores that its
// node does not reply to a ping.
//
// # The hello
//
// An agent tells the holders of blocks and callbacks which VIPs and blocks its rules have. This "hello" is JSON over TCP 7966,
// and both ends ignore unknown fields, so new facts about a node belong there. The response lists the holder's VIPs, so that an
// agent sends only one hello to each gateway. The response also sets the interval, from 5 s to a minute, which keeps a holder
// at about 100 hellos a second.
//
// A node without an agent sends no hello, nor does one whose firewall closes the port. So the holder pings a node that
// has sent none, and waits one interval before it reports silence. An agent's rules answer a tunnelled ping whose
// sequence number is the hash of a block that the agent knows.
//
// # Lost connections
//
// After a node's reboot, the holder still has the connections of that node's pods. An agent that starts without rules
// therefore fetches its pods' TCP connections from each holder, and names those that its own conntrack lacks. This
// needs no clock and no boot ID, and spares the connections that were opened since.
//
// The node must lack a connection twice, 5 s apart. A flush of the node's conntrack looks the same, but the node then
// drops the partner's packets anyway. So does a pod that NOTRACK exempts, whose next packet restores the entry if SNAT
// had kept its port.
//
// A masqueraded pod has its node's address, and could pose as the agent. The holder therefore lists and deletes
// connections only for a request with a TTL of 255, which no host has forwarded (RFC 5082).
package agents
