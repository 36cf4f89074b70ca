package netfilter

// Writes lists the mark bits and conntrack zones that one chain of another program writes. They may clash with ours.
type Writes struct {
	// Where names the chain for a reader, such as "nftables table ip nat, chain KUBE-MARK-MASQ".
	Where string
	// Mark has the bits of the packet or connection mark that the chain's rules may change.
	Mark  uint32
	Zones []uint16 // the conntrack zones that the rules put packets in
	// MutesNew means that a rule suppresses the conntrack events of new connections.
	MutesNew bool
}
