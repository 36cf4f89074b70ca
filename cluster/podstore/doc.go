// Package podstore stores all pods of a cluster for a gateway, and puts only the relevant ones into the gateway's view, the
// cluster state from which it builds its rules (see cluster.PodFilter). An event of any other pod then costs no update of the
// rules, no kernel route and no write to disk.
//
// A pod that has entered the view stays until it is deleted, because its connections outlast its selection by a grace.
// A pod that leaves the view is therefore gone, and the gateway may end its connections.
//
// The view has these pods:
//
//   - Pods that a route selects, or whose Sallyport annotation is invalid.
//   - Pods that have connections in the gateway's conntrack zone. A new gateway thus serves the connections of a pod
//     that it never saw selected.
//   - If routes allow inbound connections (callbacks): the Services' endpoints and the pods of the gateway's own node.
//   - Pods at an address that a node reports for a new pod, or that an FQDN destination resolves to.
//   - One pod for each fact that no other pod of the view shows, such as the pods' MTU or a pod network inside a
//     destination.
//   - Pods that share an address with any of these.
//
// The copy of the view on disk has the same pods, in a format that earlier releases can read. `sallyport trace` finds the other
// pods in the Store.
package podstore
