package snat

import nf "github.com/sallyport/sallyport/internal/netfilter"

// Abandoned counts the UDP datagrams that a node sends to a different VIP than the one in their conntrack entry on the gateway.
// The node has forgotten the flow and has chosen a VIP again. Each dropped datagram refreshes the entry, so a sender with a
// fixed port would never recover. nftables cannot delete an entry: the rules give it AbandonedMark, and the gateway deletes it.
const Abandoned = "abandoned"

// AbandonedMark returns the ct mark of such an entry. It has the slot of replies, which no VIP has.
func (cfg Config) AbandonedMark() nf.Masked { return cfg.ReplyMark() }
