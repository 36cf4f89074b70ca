// Package nft makes the kernel's nftables equal to a netfilter.Table. It reads the table over netlink, keeps that copy
// current from the kernel's events, and applies the difference in one transaction. It compares with the kernel and not
// with its last write. So the next Apply repairs any change by other software, and an Apply without a difference writes
// nothing.
//
// An Applier keeps the large tables of the agent and the gateway. A TableReconciler keeps the small tables that are written
// whole: those that silence a VIP without a lease (the fence), relay packets between gateways, protect the VXLAN network between
// gateways, and queue DNS responses for the agent. Each rule's comment starts with a digest of the rule, by which Applier and
// TableReconciler recognise it in the kernel. If a table must be deleted and created again, a temporary copy of it handles the
// packets meanwhile.
//
// Sallyport does not run the nft program, because no version of it is safe on every node: nft before 1.1.2 crashes on a set that
// a later version made, in any table. So that the host's own nft keeps working, Sallyport's sets have only the metadata that all
// versions can read.
//
// Some rules ask whether an address is local. They use the fib expression, or iptables' addrtype match on a kernel
// without it. A set of local addresses would work on every kernel, but it would lag behind each claim and release of a
// VIP by one transaction.
package nft
