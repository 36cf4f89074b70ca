// Package conditions decides what Sallyport reports in the Kubernetes API: the status of each EgressRoute, which
// gateway writes it, and the events on routes and pods. It is pure. The same ReplicaState always gives the same status,
// so nothing is written when nothing has changed.
//
// The holder of a route's VIP writes the route's status, whose conditions show the problems that name the route. The
// patch includes the resource version that it is based on, so the API server rejects a late patch from a gateway that
// was hung.
//
// Only agents write a pod's Steered event, but only gateways know that a VIP is unknown or has no holder. The route's
// condition Dropping carries that fact, or the route's first problem whose effect is a drop, over the watch that agents
// already have. An agent delays Steered until the status describes the route's current spec.
package conditions
