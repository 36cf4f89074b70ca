package nft

import (
	"bytes"
	"context"
	"log/slog"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Watch calls changed when one of the named tables needs a repair. It returns when ctx is done.
//
// One of Sallyport's tables needs that when another program has changed it, which is possible only while this process does not
// own the table (see Own). The name IPTablesFilter stands for the host's filter table, in which Sallyport has only some rules.
// That table needs a repair when any program has deleted one of those rules.
func (a *Applier) Watch(ctx context.Context, changed func(wire.Table), names ...string) error {
	return a.follower(changed, names...).Run(ctx)
}

func (a *Applier) follower(changed func(wire.Table), names ...string) listwatch.Follower {
	var tables []wire.Table
	for _, name := range names {
		tables = append(tables, wire.Table{Family: ipv4, Name: name}, wire.Table{Family: ipv6, Name: name})
	}
	return followTables(a.log, func() []wire.Table { return tables }, func(t wire.Table, generation, senderPort uint32) {
		if t.Name == IPTablesFilter || !a.needsNoRepair(t, generation, senderPort) {
			changed(t)
		}
	})
}

// followTables calls onChange after each transaction that may have changed one of the tables. It passes the generation of the
// ruleset that the transaction made, and the netlink port ID of the socket that sent it.
func followTables(log *slog.Logger, tables func() []wire.Table, onChange func(t wire.Table, generation, senderPort uint32)) listwatch.Follower {
	touched := map[wire.Table]bool{} // by the transaction whose events are being received
	lost := false                    // a lost event may have been about any table
	return listwatch.Follower{
		Open: func() (*nl.NetlinkSocket, error) {
			clear(touched)
			return listwatch.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
		},
		OnMessage: func(m syscall.NetlinkMessage) {
			f, name, newGeneration := decodeEvent(m)
			if newGeneration == 0 {
				if name != IPTablesFilter || deletesOurRule(m) { // a service proxy changes that table all the time
					touched[wire.Table{Family: f, Name: name}] = true
				}
				return
			}
			for _, t := range tables() {
				if lost || touched[t] {
					onChange(t, newGeneration, m.Header.Pid)
				}
			}
			lost = false
			clear(touched)
		},
		OnOverflow: func() { lost = true },
		OnError: func(err error) {
			log.Warn("cannot watch nftables for changes: the rules are checked at the next apply", "error", err)
		},
	}
}

// deletesOurRule reports whether the event is the deletion of a rule that has one of our comments.
func deletesOurRule(m syscall.NetlinkMessage) bool {
	return m.Header.Type&0xff == unix.NFT_MSG_DELRULE && bytes.Contains(m.Data, []byte("sally_"))
}

// decodeEvent returns the table that an event is about or, for the last event of a transaction, the generation of the
// ruleset that the transaction made.
func decodeEvent(m syscall.NetlinkMessage) (f family, table string, newGeneration uint32) {
	if m.Header.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || len(m.Data) < nl.SizeofNfgenmsg {
		return 0, "", 0
	}
	const tableName = 1 // the attribute's type in every message but NEWGEN
	generation := m.Header.Type&0xff == unix.NFT_MSG_NEWGEN
	_ = netlink.Attributes(string(m.Data[nl.SizeofNfgenmsg:]), func(kind uint16, value string) error {
		switch {
		case generation && kind == unix.NFTA_GEN_ID:
			newGeneration = wire.Uint32(value)
		case !generation && kind == tableName:
			table = wire.Text(value)
		}
		return nil
	})
	return family(m.Data[0]), table, newGeneration
}

// needsNoRepair reports whether a transaction can be ignored for the table. generation and senderPort are as in followTables.
// It can be ignored if this applier does not manage the table, owns it, has sent the transaction itself, or has checked the
// table since.
func (a *Applier) needsNoRepair(t wire.Table, generation, senderPort uint32) bool {
	a.mu.Lock() // waits for an Apply that is about to check this generation
	defer a.mu.Unlock()
	m := a.mirrors[t]
	if m == nil || m.conn == nil || m.owned {
		return true
	}
	isChecked := int32(m.checkedUpTo-generation) >= 0 // the subtraction is correct when the generations wrap around
	return m.conn.Port() == senderPort || isChecked
}
