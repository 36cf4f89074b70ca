package nft

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// QueueTable names the nftables table whose one rule passes DNS responses to the agent through an NFQUEUE. It is apart from
// the agent's table, because a kernel without NFQUEUE must not refuse the steering rules.
const QueueTable = "sally_dns"

// queuePriority is the priority of that rule's chain in postrouting. It comes after SNAT.
const queuePriority = 201

// KeepQueue makes the kernel's QueueTable of one address family equal to q, or removes the table if q is nil.
func KeepQueue(k *TableReconciler, family inet.Family, q *netfilter.Queue) error {
	table := wire.Table{Family: wire.IP(family), Name: QueueTable}
	if q == nil {
		return k.Remove(table)
	}
	const chain = "queue-responses"
	w := &wantedTable{family: table.Family}
	var tx wire.Transaction
	tx.ReplaceTable(table)
	tx.AddChain(table, chain, wire.Filter(unix.NF_INET_POST_ROUTING, queuePriority))
	tx.AddRule(table, chain, "DNS responses for the agent",
		w.match(netfilter.Match{Mark: &q.Mark, NotOut: q.NotOut}), wire.SrcPort.Is(wire.Big16(q.SrcPort)), wire.Queue(q.Number))
	switch _, err := k.Keep(&tx); {
	case errors.Is(err, unix.ENOENT):
		return errors.New("the kernel has neither NFT_QUEUE nor NFT_COMPAT with NETFILTER_XT_TARGET_NFQUEUE")
	case err != nil:
		return fmt.Errorf("write table %s: %w", QueueTable, err)
	}
	return nil
}
