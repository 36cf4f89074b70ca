// Package cluster is a real Kubernetes cluster on one Linux machine, for tests: its
// programs are built from Go modules, its images are made here, and its nodes are
// namespaces on the network of package lab, each with a containerd, a kubelet and a
// kube-proxy of its own. The lab's partner, faults and captures work on it.
//
// The programs run with their defaults, or with kubeadm's settings. A comment beside each other setting says why the
// machine needs it, and what it could hide. The nodes have no systemd, no DHCP, and only IPv4 in Kubernetes.
package cluster
