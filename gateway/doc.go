// Package gateway runs one gateway. It takes part in the election, and adds and announces the VIPs that it wins. It keeps its
// SNAT rules, tunnel and kernel routes in sync with the view, so that it can take over at any moment. When it stops, it
// releases its VIPs and leaves the rules in place.
//
// Conntrack entries contain a cloud VIP's anchor, and the fence leaves out the host's own addresses and its routers.
// When one of these facts changes, the gateway hands over its VIPs and executes itself again.
//
// # Gateways outside the cluster
//
// An outside gateway appears in every view as a node without pods. A made-up Node object would not do: a cloud's
// controller deletes it, and DaemonSets wait for it.
//
//   - The list of these hosts comes from a flag and is never saved, so a removed host is not trusted after a start
//     without the API server.
//   - The host has no agent, so the gateway itself drops packets that are tunnelled to the host's own address. It has
//     no route to the pods, so its ICMP errors take the tunnel.
//   - The API server forwards ports only to pods. Agents therefore forward the tools' queries to these hosts. They
//     forward no command, because any node could then move a VIP.
//   - The chart derives the hosts' settings from the arguments of a gateway pod, so a mixed group cannot disagree.
//   - A gateway does not renew its own token. That permission would let a stolen token live forever.
package gateway
