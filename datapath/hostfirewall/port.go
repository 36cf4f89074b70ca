package hostfirewall

import (
	"context"
	"strconv"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Port is a UDP port that needs accept rules in the host's iptables firewall. The rules accept only untracked packets:
// Sallyport's own nftables table decides which packets are allowed, and marks those as untracked.
type Port struct {
	Table  string // the name of that nftables table; the rules have it as their iptables comment
	Family inet.Family
	Number uint16 // 0: none
}

func (p Port) rules() map[netfilter.Hook][][]string {
	if p.Number == 0 {
		return nil
	}
	admitted := [][]string{{"-p", "udp", "--dport", strconv.Itoa(int(p.Number)), "-m", "conntrack", "--ctstate", "UNTRACKED"}}
	return map[netfilter.Hook][][]string{netfilter.InputFilter: admitted, netfilter.OutputFilter: admitted}
}

// Keep puts the port's rules at the end of INPUT and OUTPUT, where those chains have the policy DROP. Without a Number, it
// removes the rules.
func (p Port) Keep(ctx context.Context) error {
	return syncRules(ctx, p.Family, "--comment "+p.Table, p.rules())
}

// Pending returns the chains that lack the port's rules.
func (p Port) Pending(ctx context.Context) []netfilter.Pending {
	return pending(ctx, p.Family, "--comment "+p.Table, p.rules())
}
