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
// cnisallyin is a device of Sallyport's by which a packet enters netfilter. A packet that netfilter does not send into the tunnel
// ("steer") returns to the NIC, and passes. The BPF maps are made from the same lists of pods and destinations
// (netfilter.Classifier) as the nftables sets. A pod's packets also go to netfilter if they are for the UDP port of the tunnel,
// or of the VXLAN network between the gateways. Netfilter drops them if their destination is a node or a VIP.
//
// Three simpler designs fail. The nftables egress hook does not see redirected packets. Cilium chooses the NIC itself
// on many nodes, so ip rules can only make it drop a packet. A program at the pod's interface would run before Cilium's
// policy.
//
// Netfilter knows nothing of the connections that bypass it. The programs therefore record the inbound connections, and the TCP
// connections that began before a route matched them, which must not be steered. If such a record is evicted, the packets go to
// netfilter. Cilium also has no kernel route for each pod, so the programs record the interface that a pod's packets come from.
// The agent needs that interface to notice that the pod is gone.
//
// # DNS responses
//
// While a route has FQDN destinations, the agent inspects the pods' DNS responses in netfilter, which Cilium would bypass. So a
// response makes a detour through netfilter, by the device cnisallydns, before Cilium sees it. Cilium has not undone its NAT by
// then, so for the detour the response gets the source port 53 and the pod's address as its destination. It then returns to the
// interface where it came in, because delivering it directly would skip its sender's policy.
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
// Before Linux 6.6 the programs are tc filters, among which the one added last runs first. A filter that replaces another keeps
// that one's place. So the agent first adds a placeholder filter with the handle that Cilium uses. When Cilium attaches its
// filter later, it replaces the placeholder, and runs after ours. If other software, such as Beyla, attaches a program before
// ours, the agent takes the first place back within two seconds. Steering continues meanwhile, unless that program ends the
// chain.
//
// # Fwmarks
//
// Cilium may use any bit of the fwmark. But each of its marks has at least one of the bits 0xf00 set. So Sallyport matches under
// the mask 0xf1f: its own value is in the bits 0x1f, and the bits 0xf00 must be zero.
package cilium
