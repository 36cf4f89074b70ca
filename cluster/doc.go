// Package cluster decides what Sallyport does. Its input is a Snapshot of the cluster's routes, pods, namespaces and
// nodes. From that it derives the Plan, which gateways and agents apply, and the Problems, which say why a part of the
// cluster cannot be served. It is pure: the same Snapshot always gives the same Plan, in the same order.
//
// # Pools and blocks
//
// A route's "pool" is its VIPs of one address family, if it has several. The agent chooses a pod's VIP among them by rendezvous
// hashing of the VIP and the pod's namespace and name. The gateway does not repeat the choice, and only checks that the route has
// the VIP. An agent and a gateway whose Snapshots differ for a moment therefore still agree on every VIP that both have. The
// choice does not avoid a VIP without a holder, because any gateway can hold any VIP.
//
// A range of VIPs in --vip is only a fixed list: Sallyport does not allocate addresses from it to routes. An address goes into a
// partner's firewall, so it must not depend on the order in which routes were created.
//
// A "block" is a CIDR of further egress IPs that belongs to a VIP, and shares that VIP's lease, fwmark and tunnel address. If a
// route has an address of a block, agents and gateways therefore replace it by the block's VIP before they plan
// (Snapshot.WithBlocks).
//
// # Reuse of pod IPs
//
// The CNI can give a deleted pod's address to a new pod before the API server reports either change. The new pod must not
// inherit the old one's routes. So an address belongs to a pod only while the pod's interface exists (see OwnerTracker). After
// the interface has disappeared, the address belongs to no pod until one of these happens:
//
//   - The API server shows another pod with that address.
//   - The same pod is back on that interface.
//   - The same pod has been on another interface for 10 seconds.
//   - The CNI plugin announces the address for the same pod.
//
// Once the CNI plugin has announced the address for another pod, only a new announcement gives it back. With macvlan
// and some eBPF data planes, the node shows no interface for a pod, and the agent trusts the API server. A terminating
// pod loses its address as soon as a live pod with that address appears.
//
// A Pod that has no UID, or that stands for a subnet, never loses an address. It was written by hand, so no API server would
// report the address's next pod. A subnet is expanded into its addresses, so that rules and protocols need no second kind of
// source. To find the interface of a pod behind a bridge, the agent normally triggers ARP or NDP for the pod's address. It does
// not do that for a subnet's addresses, because the unused ones would fill the neighbour table.
//
// # Problems
//
// A Problem states its Effect: traffic bypasses the VIP, traffic is dropped, or neither. The verdict of `sallyport status` and
// the severity in `sallyport doctor` follow from the Effect, so that no reader has to interpret a message.
//
// If part of a Service is invalid, that part is ignored and the rest applies. Keeping the last valid version could
// allow callers that have since been removed.
package cluster
