// Package conditions decides what Sallyport reports in the Kubernetes API: the status of each EgressRoute, which
// gateway writes it, and the events on routes and pods. It does no I/O. The same ReplicaState, the state of one gateway, always
// gives the same status, so nothing is written when nothing has changed.
//
// The holder of a route's VIP writes the route's status, whose conditions show the problems that name the route. The
// patch includes the resource version that it is based on, so the API server rejects a late patch from a gateway that
// was hung.
//
// An agent writes the event Steered on a pod when the pod's traffic goes to the VIP. But only gateways know whether that traffic
// is then dropped: because of a problem of the route, or because the VIP has no holder, for example. The gateways write the cause
// to the route's condition Dropping, which agents see because they watch routes anyway. The agent then writes a warning for that
// route instead of Steered. It therefore delays Steered until the route's status describes the current spec.
package conditions
