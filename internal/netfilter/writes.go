package netfilter

// Writes lists the mark bits and conntrack zones that one chain of another program writes. They may clash with ours.
type Writes struct {
	// Where names the chain for a reader, such as "nftables table ip nat, chain KUBE-MARK-MASQ".
	Where string
	// Mark and ConnMark have the bits of the fwmark and of the ct mark that the chain's rules may change. The
	// iptables targets that copy one mark to the other count for Mark.
	Mark, ConnMark uint32
	Zones          []uint16 // the conntrack zones that the rules put packets in
	// SuppressesNewEvents means that a rule suppresses the conntrack events of new connections.
	SuppressesNewEvents bool
}
