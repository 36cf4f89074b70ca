// Package cilium hands pods' packets to netfilter beside a CNI that forwards them in BPF, as Cilium does. Its programs
// run before the CNI's, and decide only whether netfilter sees a packet. Programs and maps are pinned, so they stay when
// the agent ends, as its rules do.
//
// # The path
//
// Cilium can redirect a pod's packet straight to the NIC. The programs take it back at the NIC's egress, because at
// that point Cilium has applied its policy and Services, and has not yet masqueraded the packet:
//
//	pod → Cilium: Service, policy → eth0: our program → Cilium: masquerade → network
//	                                      │ if one of our rules would act on the packet
//	                                      └→ cnisallyin → netfilter → tunnel → gateway
//
// A packet that netfilter does not steer returns to the NIC, and passes. The BPF maps are made from the same
// classifiers as the nftables sets. A pod's packets to the UDP ports of the tunnel and of the gateways' segment also go
// to netfilter, which drops those for nodes and VIPs.
//
// Three simpler designs fail. The nftables egress hook does not see redirected packets. Cilium chooses the NIC itself
// on many nodes, so ip rules can only make it drop a packet. A program at the pod's interface would run before Cilium's
// policy.
//
// Netfilter knows nothing of the connections that bypass it. The programs therefore record the inbound connections, and
// the older TCP connections that must not be steered. If such a record is evicted, the packets go to netfilter. Cilium
// also has no kernel route for each pod, so the programs record the interface that a pod's packets come from. The agent
// needs that interface to notice that the pod is gone.
//
// # DNS responses
//
// While a route has FQDN destinations, a DNS response makes a detour through netfilter, by the device cnisallydns,
// before Cilium sees it. For the detour it gets port 53 and its pod's address. It then returns to the interface where
// it came in, because delivering it directly would skip its sender's policy.
//
// With socket load balancing, pods send their queries straight to a Service's target port, such as Consul's 8600. UDP
// responses are therefore inspected on any port. TCP on such a port is inspected only after the server has answered
// over UDP. The agent has to follow a TCP connection from its start, and would reset one whose data only looks like
// DNS.
//
// A packet between two netkit devices passes no ingress hook, so its detour starts at the receiving device, after
// Cilium's policies. A program at the sending device would override that device's default, which is to drop packets
// until Cilium has attached its own program.
//
// # Running first
//
// Before Linux 6.6 the programs are tc filters, among which the one added last runs first. A placeholder has Cilium's
// handle, so that Cilium's first filter replaces it and runs after ours. If other software, such as Beyla, attaches a
// program before ours, the agent takes the first place back within two seconds. Steering continues meanwhile, unless
// that program ends the chain.
//
// # Fwmarks
//
// No fwmark bits are always free beside Cilium. But each of Cilium's marks has a value in 0xf00, so under the mask
// 0xf1f a mark is Sallyport's only if those four bits are zero.
package cilium
