// Package fence makes the kernel drop a VIP's packets and ARP on a host that does not hold it, whatever happens to the process.
// The fence is "open" for a VIP while its packets may pass, and "closed" otherwise.
//
// The fence is open for a VIP while the VIP is in both of two nftables sets, whose elements expire (timerSets says why two). The
// gateway renews an element by sending a packet (renew.go) that a rule (rules.go) matches. That rule adds the element with a
// timeout. A rule's timeout is a constant, so there is one rule for each duration: ladder.go calls them rungs. docs/design.md
// explains how the fence and the lease work together.
//
// The fence filters ARP in two places: in nftables' arp family, and at the egress hook of the VIP's interface. It uses both,
// because a kernel may lack either. The egress hook needs Linux 5.16, and also stops the late announcements of a paused
// process. Without the arp family, the fence uses the egress hook of every interface except the links to pods.
//
// The fence's tables have the flag NFT_TABLE_F_OWNER, so no other process can change them. A firewall's `nft flush ruleset`
// therefore cannot unfence a gateway that hangs. Before Linux 6.9, a table that outlives its process cannot have that flag. On
// those kernels every gateway, also a standby, restores the tables as soon as other software changes them. In a restored table
// the fence is closed. The gateway then opens it again only for the VIPs whose leases still last. If the gateway cannot restore
// the tables, the kernel still removes the VIP when the address's lifetime ends (package layer2).
//
// The tables outlive the gateway, so the node's agent removes them (package leftovers). It does so only if no process has
// the socket that renews the fence, so that a hung gateway stays fenced.
package fence
