package nft

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/netfilter/nft/wire"
)

// QueueTable has the one rule of a netfilter.Queue. It is apart from the agent's table, because a kernel without NFQUEUE
// must not refuse the steering rules.
const QueueTable = "sally_dns"

const queuePriority = 201

// KeepQueue makes the kernel's QueueTable of one address family equal to q, or removes the table if q is nil.
func KeepQueue(v6 bool, q *netfilter.Queue) error {
	c, err := wire.Open()
	if err != nil {
		return err
	}
	defer c.Close()
	table := wire.Table{Family: wire.IP(v6), Name: QueueTable}
	if q == nil {
		return c.DeleteTable(table)
	}
	w := &wanted{family: table.Family}
	chain := wantedChain{name: "queue-responses", lines: []line{w.line("", "DNS responses for the agent",
		w.match(netfilter.Match{Mark: &q.Mark, NotOut: q.NotOut}), wire.SrcPort.Is(wire.Big16(q.SrcPort)), wire.Queue(q.Number))}}
	if have, _, err := read(c, table); err == nil && chain.isIn(have) {
		return nil
	}
	var tx wire.Transaction
	tx.ReplaceTable(table)
	tx.AddChain(table, chain.name, wire.Filter(unix.NF_INET_POST_ROUTING, queuePriority))
	tx.AddRule(table, chain.name, chain.lines[0].comment, chain.lines[0].statement)
	switch err := c.Commit(&tx); {
	case errors.Is(err, unix.ENOENT):
		return errors.New("the kernel has neither NFT_QUEUE nor NFT_COMPAT with NETFILTER_XT_TARGET_NFQUEUE")
	case err != nil:
		return fmt.Errorf("write table %s: %w", QueueTable, err)
	}
	return nil
}

// WatchQueue calls changed after each change of QueueTable, those of KeepQueue included. It returns when ctx is done.
func WatchQueue(ctx context.Context, log *slog.Logger, changed func()) error {
	return listed.Follower{
		Open: func() (*nl.NetlinkSocket, error) { return nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES) },
		Heard: func(m syscall.NetlinkMessage) {
			if _, table, _ := decodeEvent(m); table == QueueTable {
				changed()
			}
		},
		Lost: changed,
		Failed: func(err error) {
			log.Warn("cannot watch nftables for changes: the rules are checked at the next apply", "error", err)
		},
	}.Run(ctx)
}
