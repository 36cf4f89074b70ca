// Package gateway runs one gateway. It takes part in the election, and adds and announces the VIPs that it wins. It keeps its
// SNAT rules, tunnel and kernel routes in sync with the view (its cached cluster state), so that it can take over at any
// moment. When it stops, it releases its VIPs and leaves the rules in place.
//
// The gateway builds on three facts about its host that it reads only at the start. One is a cloud VIP's anchor, the private
// address that the cloud maps to the VIP, which ends up in conntrack entries. The others are the host's own addresses and its
// routers. Those are exempt from the fence, the nftables rules that silence a VIP when its lease expires. When one of these
// facts changes, the gateway hands over its VIPs and restarts itself with exec.
//
// # Gateways outside the cluster
//
// A gateway may run on a host that is no Kubernetes node. Such an outside gateway appears in every view as a node without pods.
// A made-up Node object would not do: a cloud's controller deletes it, and DaemonSets wait for it.
//
//   - The list of these hosts comes from a flag, and is not saved with the view. A process that starts from its saved
//     view, because the API server is down, therefore does not trust a host that has been removed from the list.
//   - The host has no agent, so the gateway itself drops packets that are tunnelled to the host's own address. It has
//     no route to the pods, so its ICMP errors take the tunnel.
//   - The API server forwards ports only to pods. Agents therefore forward the queries of kubectl sallyport to these
//     hosts. They forward no request that changes anything, because any node could then move a VIP.
//   - The chart derives the hosts' settings from the arguments of a gateway pod, so that gateways inside and outside
//     the cluster cannot disagree.
//   - A gateway does not renew its own service account token. That permission would let a stolen token live forever.
package gateway
