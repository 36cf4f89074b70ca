package hostfirewall

import (
	"context"
	"strconv"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Port is a UDP port that needs accept rules. Only its untracked packets match them, because Sallyport's own table marks the
// allowed packets as untracked.
type Port struct {
	Table  string
	IPv6   bool
	Number uint16 // 0: none
}

func (p Port) rules() map[netfilter.Hook][][]string {
	if p.Number == 0 {
		return nil
	}
	admitted := [][]string{{"-p", "udp", "--dport", strconv.Itoa(int(p.Number)), "-m", "conntrack", "--ctstate", "UNTRACKED"}}
	return map[netfilter.Hook][][]string{netfilter.InputFilter: admitted, netfilter.OutputFilter: admitted}
}

// Keep is Accepts.Keep for the port's packets. Without a Number, it removes the rules.
func (p Port) Keep(ctx context.Context) error {
	return syncRules(ctx, p.IPv6, "--comment "+p.Table, p.rules())
}

// Pending is Accepts.Pending for the port's packets.
func (p Port) Pending(ctx context.Context) []netfilter.Pending {
	return pending(ctx, p.IPv6, "--comment "+p.Table, p.rules())
}
