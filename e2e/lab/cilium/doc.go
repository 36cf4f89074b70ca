// Package cilium is a stand-in for Cilium's data path, written from a reading of Cilium's source. It has never been
// compared with Cilium itself.
//
// It has BPF host routing, BPF masquerading, an overlay, ClusterIP Services, policies with connection tracking, the
// identity mark, the redirect to an L7 proxy, and Cilium's choice of devices and of the masquerade address. It has no
// NodePorts, DSR, socket load balancing, host firewall or encryption, and leaves the TTL alone.
//
// All functions act on the network namespace of the calling thread. All state is pinned, as Cilium's is.
//
// LAB_CILIUM puts every lab behind the stand-in, in one of the modes default, legacy, tunnel, native and netkit:
//
//	sudo env "PATH=$PATH" LAB_CILIUM=tunnel go test -run '^TestExclusive' ./e2e
//
// `make test` runs TestBesideCilium in the mode tunnel. `make test-all AREA=packets` runs the tests of packets in the
// first four modes. The mode netkit needs a kernel with that device, such as the one of `make vm`.
package cilium
