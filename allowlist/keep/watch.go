package keep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// gatherFor is how long changes are gathered, because reloading a firewall sends many messages.
const gatherFor = 200 * time.Millisecond

// setChanges are the nf_tables messages after which a set's elements may differ.
var setChanges = []uint16{unix.NFT_MSG_DELTABLE, unix.NFT_MSG_DELSET, unix.NFT_MSG_NEWSETELEM, unix.NFT_MSG_DELSETELEM}

// Watch calls changed soon after any nftables set on this host changes, until the context ends. ipset announces no
// changes, so for ipset Watch only waits.
func (f *Sets) Watch(ctx context.Context, changed func()) error {
	if f.sets.Table == "" {
		<-ctx.Done()
		return nil
	}
	socket, err := nl.Subscribe(unix.NETLINK_NETFILTER, unix.NFNLGRP_NFTABLES)
	if err != nil {
		return fmt.Errorf("listen for changes of nftables: %w", err)
	}
	defer context.AfterFunc(ctx, socket.Close)()
	for ctx.Err() == nil {
		messages, _, err := socket.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, unix.ENOBUFS): // messages were lost
		case err != nil:
			return fmt.Errorf("listen for changes of nftables: %w", err)
		}
		relevant := err != nil
		for _, m := range messages {
			relevant = relevant || slices.Contains(setChanges, m.Header.Type&0xff)
		}
		if !relevant {
			continue
		}
		select {
		case <-ctx.Done():
		case <-time.After(gatherFor):
		}
		changed()
	}
	return nil
}
