package fence

import (
	"context"
	"fmt"
	"strconv"

	"sigs.k8s.io/knftables"

	"github.com/sallyport/sallyport/vip/layer2"
)

// EgressHook is the hook that sees every packet that leaves by a device. It needs Linux 5.16 (CONFIG_NETFILTER_EGRESS).
const EgressHook knftables.BaseChainHook = "egress"

// Guard makes the fence also stop announcements, at the egress of the interface. They come from a packet socket and so
// pass none of the ARP hooks: a process that is stopped between checking its lease and sending would announce when it
// resumes, however late.
//
// Call Guard again when the interface was recreated, which removes its chain. On a kernel without the hook it returns
// an error, and the rest of the fence still works.
func (f *Fence) Guard(ctx context.Context, iface string) error {
	if iface == "lo" {
		return nil // nobody hears what is announced there
	}
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	addrs, rungs := layer2.IPv4.Of(f.addrs), f.rungs
	f.mu.Unlock()
	if rungs == nil {
		return fmt.Errorf("guard %s: the fence is not installed", iface)
	}
	if len(addrs) == 0 {
		return nil // IPv6 announcements go through the fence's ordinary chains
	}
	chain, again := f.guards[iface]
	if !again {
		chain = "out" + strconv.Itoa(len(f.guards)) // an interface's name may not be a valid chain name
	}
	err := f.host.Rules(ctx, func(tx *knftables.Transaction) error {
		if len(f.guards) == 0 {
			guardTable.replace(tx, len(addrs), f.withoutSpared(addrs), rungs[0])
			guardTable.ladder(tx, rungs)
			egress(tx, "renew", "lo")
			guardTable.rule(tx, "renew", "arp operation >=", firstRung-1, "arp saddr ip @vips goto ladder")
		}
		egress(tx, chain, iface)
		tx.Flush(&knftables.Chain{Family: knftables.NetDevFamily, Table: TableName, Name: chain})
		guardTable.rule(tx, chain, "arp saddr ip @vips arp saddr ip != @held counter name fenced drop")
		return nil
	})
	if err != nil {
		return fmt.Errorf("guard the announcements on %s (nft table netdev %s, hook egress; needs Linux 5.16 with CONFIG_NETFILTER_EGRESS, and nft 1.0.1): %w", iface, TableName, err)
	}
	f.guards[iface] = chain
	f.mu.Lock()
	clear(f.sureUntil) // the guard may be new, and closed
	f.mu.Unlock()
	return nil
}

func egress(tx *knftables.Transaction, chain, device string) {
	tx.Add(&knftables.Chain{
		Family: knftables.NetDevFamily, Table: TableName, Name: chain,
		Type: knftables.PtrTo(knftables.FilterType), Hook: knftables.PtrTo(EgressHook),
		Priority: knftables.PtrTo(knftables.BaseChainPriority("-10")), Device: knftables.PtrTo(device),
	})
}
