// Package cluster runs a real Kubernetes cluster on one Linux machine, for tests. Its programs are built from Go
// modules, and its images are built locally. Its nodes are namespaces on the network of package lab, each with its own
// containerd, kubelet and kube-proxy. The lab's partner, faults and captures work on it.
//
// The programs run with their defaults, or with kubeadm's settings. A comment beside each other setting says why the
// machine needs it, and what it could hide. The nodes have no systemd, no DHCP, and only IPv4 in Kubernetes.
package cluster
