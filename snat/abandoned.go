package snat

import nf "github.com/sallyport/sallyport/internal/netfilter"

// Abandoned names the counter of the UDP datagrams that arrive through another VIP than the one in their conntrack entry on the
// gateway. This happens when the pod's node has forgotten the flow, and has then chosen another of the route's VIPs for it.
//
// The gateway drops such a datagram. But the datagram still refreshes the old entry, so a sender with a fixed port would never
// recover. The entry must be deleted, which nftables cannot do. So the rules give it AbandonedMark, and the gateway process
// deletes the entries with that mark.
const Abandoned = "abandoned"

// AbandonedMark returns the ct mark of such an entry. It reuses the value of the fwmark of partners' replies, because that value
// differs from the mark of every VIP.
func (cfg Config) AbandonedMark() nf.Masked { return cfg.ReplyMark() }
