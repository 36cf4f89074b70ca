// Package lab builds a test network from network namespaces on one Linux machine. It has nodes on a shared layer 2
// network, pods behind a masquerading bridge CNI, a router, and a partner that allows only the VIP. The package runs
// the programs on the nodes, injects faults, and measures their effect on pods and partner. The packet tests, the demo,
// the benchmarks and the command cmd/lab all use it.
//
//	pod-1-1 pod-1-2     pod-2-1 …            partner 203.0.113.5 (only the VIP)
//	    \   /              |                    |    203.0.113.9 (everyone)
//	 cni0 10.244.1.1   cni0 10.244.2.1       router 203.0.113.1
//	   node n1            node n2               |   192.0.2.254
//	 eth0 192.0.2.1     eth0 192.0.2.2          |
//	      \________________|___________________/
//	             switch: one port each, cut one by one
//
// # Routed and cloud labs
//
// `bin/lab up --routed` puts each node into its own subnet, and `bin/lab route NODE` moves the VIPs' route. `bin/lab up
// --cloud nat` (or routed) adds a cloud's source checks and its API. In tests, these are Options.Routed and
// Options.Cloud. `make test-all AREA=labs` adds BGP routers, moto and the providers' mocks.
//
// # Real wires
//
// Over a veth, GSO packets and partial checksums cross untouched. `bin/lab up --wires` and Options.Wires use taps
// instead, which segment, verify checksums and merge by GRO. LAB_WIRES=1 gives every lab such links. `make test` runs
// one handover over them, and `make test-all AREA=packets` runs the tests of packets, handovers and relays.
package lab
