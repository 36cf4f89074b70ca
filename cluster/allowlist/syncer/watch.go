package syncer

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// gatherFor is how long changes are gathered, because reloading a firewall sends many messages.
const gatherFor = 200 * time.Millisecond

// setChanges are the nf_tables messages after which a set's elements may differ.
var setChanges = []uint16{unix.NFT_MSG_DELTABLE, unix.NFT_MSG_DELSET, unix.NFT_MSG_NEWSETELEM, unix.NFT_MSG_DELSETELEM}

// Watch calls changed soon after any nftables set on this host changes, until the context ends. ipset announces no
// changes, so for ipset Watch only waits.
func (f *Sets) Watch(ctx context.Context, changed func()) error {
	if f.sets.Table == "" { // the sets are ipsets
		<-ctx.Done()
		return nil
	}
	socket, err := listwatch.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("listen for changes of nftables: %w", err)
	}
	var due time.Time // of the next call of changed
	gather := func() {
		if time.Now().After(due) {
			due = time.Now().Add(gatherFor)
			time.AfterFunc(gatherFor, changed)
		}
	}
	heard := func(m syscall.NetlinkMessage) {
		if slices.Contains(setChanges, m.Header.Type&0xff) {
			gather()
		}
	}
	return listwatch.Follower{OnMessage: heard, OnOverflow: gather}.Follow(ctx, socket)
}
