// Package fence makes the kernel drop a VIP's packets and ARP on a host that does not hold it, whatever happens to the process.
// The fence is "open" for a VIP while its packets may pass, and "closed" otherwise.
//
// The fence is open for a VIP while the VIP is in two nftables sets, whose elements expire. rules.go has the
// rules, and renew.go sends the packets that renew an element. A rule's timeout is a constant, so there is one rule for
// each duration: ladder.go calls them rungs. docs/design.md explains how the fence and the lease work together.
//
// The fence filters ARP in two places, because neither exists on every kernel: in nftables' arp family, and at the
// egress hook of the VIP's interface. That hook needs Linux 5.16, and also stops the late announcements of a paused
// process. Without the arp family, the fence uses the egress hook of every interface except the links to pods.
//
// The gateway owns the tables, so a firewall's `nft flush ruleset` cannot unfence a gateway that hangs. Before Linux 6.9,
// a table that outlives its process cannot have an owner. There every gateway, also a standby, restores the tables as soon
// as other software changes them. A restored table is closed. The gateway then renews the leases that still last, and no
// others. If the gateway cannot restore them, the lifetime of the VIP's address limits the harm (package layer2).
//
// The tables outlive the gateway, so the node's agent removes them (package leftovers). It does so only if no process has
// the socket that renews the fence, so that a hung gateway stays fenced.
package fence
