// Package podstore stores all pods of a cluster for a gateway, and puts only the relevant ones into the gateway's view (see
// cluster.PodFilter). An event of any other pod then costs no apply, no kernel route and no write to disk.
//
// A pod stays in the view until it is deleted, because its connections outlive its selection.
//
// Leaving the view therefore always ends a pod's connections. The view has these pods:
//
//   - Pods that are selected, or whose annotation is wrong.
//   - Pods that have connections in the gateway's conntrack zone. A new gateway thus serves the connections of a pod
//     that it never saw selected.
//   - With callbacks, the Services' endpoints and the pods of the gateway's own node.
//   - Pods at an address that a node reports for a new pod, or that a hostname resolves to.
//   - One pod for each fact that no other pod of the view shows, such as the pods' MTU or a pod network inside a
//     destination.
//   - Pods that share an address with any of these.
//
// The saved view has the same pods, in the format of earlier releases. Trace finds the other pods in the Store, which has all
// pods.
package podstore
