// Package stock makes a cluster the way a new user does: Debian nodes that boot systemd and get their addresses by DHCP,
// `kubeadm init`, `kubeadm join`, and kube-proxy and the CNI as pods. The kubelet gets no --node-ip.
//
// Package cluster starts faster, because it configures each program by hand. This package finds the faults that such
// configuration hides. Each setting that differs from a default has its reason beside it.
//
// The network is a lab's. Node 1 is the control plane, and keeps its taint.
//
// Give a new setting its reason too, and say what it could hide.
//
// # The tests
//
// The tests run the install commands of README.md on three nodes, under traffic. They import the image in place of the
// line that builds and pushes it. Then come a failover, reboots of the holder and of the control plane, restarts of
// networkd, containerd, the kubelet and the CNI, the uninstall, and three mistakes at another install. A test fails in these cases:
//
//   - The partner sees a wrong source, or a selected pod's established connection breaks.
//   - The kubelet or the CNI records another address or prefix length for a node.
//   - doctor or status still reports something after a step.
//   - After a reboot, pods wait for Sallyport for more than 5 seconds once kube-proxy has its rules.
//
// `make stock` runs TestFlannel. SHORT=1 leaves out the steps for the control plane, networkd and containerd. `make
// test-all AREA=stock` adds these tests:
//
//   - TestCalico uses Calico's own address detection.
//   - TestIPv6 has Calico on nodes that have only IPv6.
//   - TestTheTwoPages follows Getting started and Daily tasks, with a power cut and a new node.
//   - The three tests of mistakes_test.go make each mistake of a table, read status, and take the way back.
//   - TestGatewayGroups gives a VIP two of six nodes, through a typo, upgrades, drains, a moved label and a power cut.
//   - TestUpgradeAndRollback upgrades from the last release, and rolls back with Helm and with kubectl apply.
//   - TestNewNodes has nodes wait for their agent after a join, a reboot and a new disk, and takes each way out.
//
// The first run downloads kubeadm and CoreDNS from conda-forge, installs Debian, and compiles the CNI.
package stock
