package snat

import nf "github.com/sallyport/sallyport/internal/netfilter"

// Abandoned names the counter of UDP datagrams that a node sends to a different VIP than the one in their conntrack entry on
// the gateway. The node has forgotten the flow and has chosen a VIP again, so the gateway drops them. Each dropped datagram
// refreshes the entry, so a sender with a fixed port would never recover. nftables cannot delete an entry: the rules give it
// AbandonedMark, and the gateway deletes it.
const Abandoned = "abandoned"

// AbandonedMark returns the ct mark of such an entry. It reuses the value of the replies' fwmark, which is no VIP's mark.
func (cfg Config) AbandonedMark() nf.Masked { return cfg.ReplyMark() }
