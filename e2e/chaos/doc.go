// Package chaos injects random faults into a lab, and checks Sallyport's guarantees from outside. A seed determines the
// faults, so a run can be repeated.
//
// # Audit
//
// `make chaos AUDIT=1` audits all routes, adds datagrams that nobody answers, and captures at the partner. A minute after
// the last step, `sallyport audit` must have each captured connection with its pod, or report a gap for it. A crash causes a gap
// of three minutes, which excuses much. So an even seed draws only handovers, clean stops, killed agents, and changes of pods
// and routes.
//
// # Conditions
//
// `bin/chaos --lasting --conditions` gives the gateways a real API server. A route that has dropped all traffic for ten
// seconds must not be Ready, and a route whose traffic flows must become Ready again. A story seldom leaves no healthy
// gateway, so --outages gives each fault in turn to all gateways.
//
// # Groups
//
// `make chaos GROUPS=1`, also with LASTING=1 or CONTAINED=1, has five gateways. A label divides them into a trio and a pair,
// and node= gives each VIP to one of these. Labels get lost, move and return, and both gateways of the pair fail.
// A healthy site draws groups and prefer= from seed 20 on. A run also fails in these cases:
//
//   - A gateway takes a VIP that excludes it. Only the last holder may do that.
//   - At rest, a gateway holds such a VIP, or has one of its conntrack entries.
//   - The outage of one group harms the other.
//   - On a healthy site, a VIP does not return to its preferred node.
//
// # Healthy sites
//
// `make chaos HEALTHY=1` checks in about a minute that Sallyport leaves a healthy system alone. The seed draws a
// configuration and harmless oddities, such as filtered pings or a NAT inside a pod. Then comes routine work: agent
// restarts, handovers, a failover, edits of another route, and for most seeds a rollout or a change of voters.
// Conntrack's timeouts of five minutes last 12 seconds. A run fails in these cases:
//
//   - A busy or waiting connection of a pod or a host ends, or has a wrong source.
//   - A gateway loses a VIP unasked. A witnessed stall excuses only a lease that ran out.
//   - status has a problem, or doctor fails, except with the one report that an oddity names. After each piece of work,
//     status has 20 seconds to become quiet.
//
// For each new guard, add a row to oddity.go with whatever can look like its evidence. ODDITIES=vrrp,idle (or all, or
// none) replaces the seed's oddities. FROM=PATH begins with an upgrade from that sallyport binary.
//
// To run several seeds at once, give each `bin/chaos --healthy` its own --prefix. `bin/chaos --outside 1,2,3` puts
// those gateways of a healthy or lasting site outside the cluster.
//
// # Contained faults
//
// `make chaos CONTAINED=1` checks in about half a minute that a fault of one VIP, route or address family harms nothing
// else. The seed draws a row of flaw.go, which concerns only tenant A or an unused VIP. It also draws the network, and the
// address families of pods, Nodes, VIPs and destinations. While the flaw lasts, tenant B has a handover, a new pod, a
// callback, a deleted pod, a route edit, a hostname's new address, a failover and a node's boot. A run fails in these cases:
//
//   - A step of B does not finish, or an open connection of B breaks.
//   - A node cannot open a TCP connection to an address of a node or of the router.
//   - The partner sees a wrong source, or status does not name the cause.
//   - A gateway is unready. A flaw that is older than the gateways may keep one unready.
//   - After the correction, a rollout stops or A does not work.
//
// # Edits
//
// `make chaos EDITS=1` draws edits of routes that carry traffic: VIPs and pools, CIDRs, hostnames, ports, selectors, annotations,
// a destination that moves, renames, and a deletion with a recreation. Each gateway and agent reads its own directory,
// and gets each write up to two seconds late. Clients connect all the time by TCP and UDP, keep busy and waiting
// connections, and resolve their names only once. A run fails in these cases:
//
//   - A connection has a source that no version of the routes gives it.
//   - A connection whose source stays the same gets an error, or pauses.
//   - A connection has neither an answer nor an error 20 seconds after an edit.
//   - A connection keeps its VIP for 40 seconds after its pod is no longer selected.
//   - A new connection's source differs from what the preview of `check --cluster` says, given the hostnames' addresses.
//   - After the last edit, sources or status differ from those of a new installation with the same routes.
//   - At the end, a new pod connects at once from a reused address, while the standbys' views are late. A handover then breaks
//     one of its connections.
//
// # Leaks
//
// `make chaos LEAKS=1` draws events of a cluster's life, for programs with default settings: a node joins or reboots, a
// route is replaced, an annotation is wrong, an address is reused, the ruleset is flushed, or a hostname is new. The
// agent may be down during an event, except for a flush. The seed also draws the address families, and whether Nodes have
// a podCIDR. Pods start through the node's CNI configuration, and call by TCP and UDP from their first moment. A new
// node gets pods once its agent is ready, which in a cluster the chart's admission policy enforces. A run fails in these cases:
//
//   - The partner's capture has a selected pod's packet with another source than its VIP. A hostname that is added to a
//     route has a grace.
//   - An unselected pod gets a VIP. Each keeps sending as its selected neighbours, as the VIPs, and as a gateway in the tunnel.
//   - An unselected pod that the agent knows loses a datagram or a connection.
//   - After an event, a pod does not get its answers.
//
// To run several seeds at once, give each `bin/chaos --leaks` its own --prefix. --binary tests another release.
package chaos
