// Package kube is the source `kube`. It follows routes, pods, namespaces and nodes in the Kubernetes API, with one
// watch each, and finds the other gateways' addresses by watching their pods.
//
// A failure of the API server never removes anything: while it is unreachable or refuses requests, the objects read
// before stay in force, and a Problem names the remedy.
package kube
