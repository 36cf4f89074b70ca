// Package cluster decides what Sallyport does. Its input is a Snapshot of the cluster's routes, pods, namespaces and
// nodes. From that it derives the Plan, which gateways and agents apply, and the Problems, which say why a part of the
// cluster cannot be served. It is pure: the same Snapshot always gives the same Plan, in the same order.
//
// # Pools and blocks
//
// For a route with a pool, the agent chooses a pod's VIP by rendezvous hashing of the VIP and the pod's namespace and
// name. The gateway does not repeat the choice, and only checks that the route has the VIP. An agent and a gateway
// whose views differ for a moment therefore still agree on every VIP that both views have. The choice does not avoid a
// VIP without a holder, because any gateway can hold any VIP.
//
// A range of VIPs is a fixed list and not an allocator. An address goes into a partner's firewall, so it must not
// depend on the order in which routes were created.
//
// A block shares its VIP's lease, fwmark and tunnel address. Agents and gateways therefore replace a route's address by
// the block's VIP before they plan (Snapshot.WithBlocks).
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
// A Pod that has no UID, or that stands for a subnet, never loses an address. It was written by hand, so no API server
// would name a successor. A subnet is expanded into its addresses, so that rules and protocols need no second kind of
// source. The agent does not probe these addresses, because the unused ones would fill the neighbour table.
//
// # Problems
//
// A Problem states its Effect: traffic bypasses the VIP, traffic is dropped, or neither. The verdict of status and the
// severity in doctor follow from the Effect, so that no reader has to interpret a message.
//
// If part of a Service is invalid, that part is ignored and the rest applies. Keeping the last valid version could
// allow callers that have since been removed.
package cluster
