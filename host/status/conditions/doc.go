// Package conditions decides what Sallyport reports in the Kubernetes API: the status of each EgressRoute, which
// gateway writes it, and the events on routes and pods. It does no I/O. The same ReplicaState, the state of one gateway, always
// gives the same status, so nothing is written when nothing has changed.
//
// The holder of a route's VIP writes the route's status, whose conditions show the problems that name the route. The
// patch includes the resource version that it is based on, so the API server rejects a late patch from a gateway that
// was hung.
//
// An agent writes the event Steered on a pod when the pod's traffic goes to the VIP. But only gateways know whether that traffic
// is then dropped, for example because the VIP is unknown or has no holder. They say so in the route's condition Dropping, which
// agents see because they watch routes anyway. The condition also shows the route's first problem that drops traffic. An agent
// delays Steered until the status describes the route's current spec.
package conditions
