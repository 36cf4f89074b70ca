// Vm runs a command on one of Debian's kernels, in a virtual machine that QEMU emulates. It lets the tests run on
// other kernels than the host's:
//
//	go test -exec "$PWD/bin/vm 6.12" -run TestName ./e2e
//
// It needs an amd64 host and no KVM. The tests that need the virtual machine are in e2e/vm_*_test.go. `make vm` can run
// any other test of e2e there too:
//
//	sudo make vm KERNEL=6.1 VMTESTS=TestVMSmoke WITHOUT=NF_TABLES_ARP,NFT_FIB_IPV4
//
// KERNEL is 5.10, 6.1 or 6.12. WITHOUT lists build options that the kernel is to lack. Each kernel is downloaded once,
// into ~/.cache/sallyport/kernels. Delete it there to get Debian's latest build.
//
// `make test-all AREA=kernels` runs the kernels, NICs and node networks that docs/reference/compatibility.md lists. Each kernel
// also loads what the whole suite has written into the host's (package recording). The area then starts a cluster of one
// node in the virtual machine, which mounts only cgroup v2.
//
// # Faults of QEMU
//
// QEMU 7.2's NIC models have two faults that affect any software:
//
//   - With e1000e on a tap and the sender on the same host, TCP inside any UDP tunnel stalls with checksum errors. The
//     model completes a partial checksum in the outer UDP header instead of the inner TCP header
//     (e1000e_rx_fix_l4_csum). Run `ethtool -K eth0 rx off` in the guest, or use virtio-net.
//   - With e1000e or vmxnet3 on a hub, the model fragments a TSO packet instead of segmenting it. It also writes an
//     IPv4 checksum into the IPv6 source address (net_tx_pkt_do_sw_fragmentation). Run `ethtool -K eth0 tso off` in the
//     guest.
package main
