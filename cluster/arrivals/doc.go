// Package arrivals keeps the addresses that nodes report for new pods, until the API reports them. Agents and gateways add them
// to their copy of the cluster state before they compute their rules.
//
// A pod can send before the API server has its address, and those packets would be dropped. So the CNI plugin reports a
// new pod's addresses to the agent, and the agent reports them to the holders (package host/holderapi). The agent
// repeats its report every second, so that a new holder receives it too.
//
// Gateways could instead allow a node's whole pod CIDR while a selected pod there has no address. That needs no report,
// but CNIs with their own IPAM have no CIDR per node to route the replies to. The gateways could also not tell two new
// pods with different routes apart, nor name the pod in the audit log.
//
// A false report gives a node no new access. The address gets only the routes of a pod on that node, and the node can already
// send with that pod's address. A gateway takes the node's identity from the report's source address. It ignores a report about
// another node's pod, or with the address of another running pod, of a node or of a VIP. A report is dropped once the API shows
// an address for the pod. The API is no more trustworthy than a report: the node's kubelet can write any address there.
//
// A masqueraded pod has its node's source address, so it can forge a report if it knows a new pod's UID. The forger gains no
// access, because gateways accept only the node's tunnel packets, and the agent's next report replaces the false one.
package arrivals
