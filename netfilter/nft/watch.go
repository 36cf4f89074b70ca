package nft

import (
	"context"
	"fmt"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/netfilter/nft/wire"
)

// Watch calls changed with the table's name when another program has changed the table, which is possible only while
// this process does not own it. It returns when ctx is done.
func (a *Applier) Watch(ctx context.Context, table string, changed func(what string)) error {
	return a.follower(table, changed).Run(ctx)
}

func (a *Applier) follower(table string, changed func(what string)) listed.Follower {
	touched := map[family]bool{} // by the transaction whose events are being received
	return listed.Follower{
		Open: func() (*nl.NetlinkSocket, error) {
			clear(touched)
			return listed.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
		},
		Heard: func(m syscall.NetlinkMessage) {
			f, of, made := decodeEvent(m)
			switch {
			case made != 0:
				for f := range touched {
					if !a.accountedFor(wire.Table{Family: f, Name: table}, made, m.Header.Pid) {
						changed(fmt.Sprintf("table %s %s", f, table))
					}
				}
				clear(touched)
			case of == table:
				touched[f] = true
			}
		},
		Lost: func() { touched[ipv4], touched[ipv6] = true, true }, // a lost event may have been about our tables
		Failed: func(err error) {
			a.log.Warn("cannot watch nftables for changes: the rules are checked at the next apply", "error", err)
		},
	}
}

// decodeEvent returns the table that an event is about or, for the last event of a transaction, the generation of the
// ruleset that the transaction made.
func decodeEvent(m syscall.NetlinkMessage) (f family, table string, made uint32) {
	if m.Header.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || len(m.Data) < nl.SizeofNfgenmsg {
		return 0, "", 0
	}
	const tableName = 1 // the attribute's type in every message but NEWGEN
	generation := m.Header.Type&0xff == unix.NFT_MSG_NEWGEN
	_ = netlink.Attributes(string(m.Data[nl.SizeofNfgenmsg:]), func(kind uint16, value string) error {
		switch {
		case generation && kind == unix.NFTA_GEN_ID:
			made = wire.Uint32(value)
		case !generation && kind == tableName:
			table = wire.Text(value)
		}
		return nil
	})
	return family(m.Data[0]), table, made
}

// accountedFor reports whether a generation of the ruleset, which the socket with the given port made, needs no repair:
// this applier does not keep the table, owns it, made that generation itself, or has checked the table since.
func (a *Applier) accountedFor(t wire.Table, generation, port uint32) bool {
	a.mu.Lock() // waits for an Apply that is about to check this generation
	defer a.mu.Unlock()
	m := a.mirrors[t]
	return m == nil || m.conn == nil || m.owned || m.conn.Port() == port || int32(m.checkedUpTo-generation) >= 0
}
