// Package kube reads the cluster state for `--source kube`. It follows routes, pods, namespaces and nodes in the Kubernetes
// API, with one watch each, and finds the other gateways' addresses by watching their pods.
//
// A failure of the API server never removes anything: while it is unreachable or refuses requests, the objects read
// before stay in effect, and a cluster.Problem tells the operator what to do.
//
// An empty list of nodes also counts as a failure, because this process runs on a node. Such a list comes from an emptied etcd or
// from another cluster, and trusting that data would let every pod's traffic bypass the VIPs.
//
// A connection to the API server's Service that begins before kube-proxy has its rules never gets DNAT, and so hangs. The
// client therefore dials again each second, and keeps its first attempt open in case the server is only slow. A TCP keepalive
// after 3 seconds, repeated each second, detects a connection that has silently died because the kernel dropped its masquerade
// entry from conntrack.
package kube
