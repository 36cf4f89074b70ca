package fence

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// A gateway's nftables tables outlive its process, so that the fence, its filter on the VIPs, keeps a dead gateway's host from
// using a VIP. This file lets the node's agent remove them once the gateway has left the node for good.

// ErrStillNeeded means that a gateway's process or one of its VIPs is on this host, or that a gateway may have just started.
var ErrStillNeeded = errors.New("a gateway may still need its tables")

// RemoveAbandoned deletes a gateway's tables of one name, in all families and in one transaction. It returns ErrStillNeeded
// while a gateway's process exists, even a hung one, and while the host has a VIP.
func (f *Fence) RemoveAbandoned(name string) error {
	// ERESTART means that the ruleset has changed since the checks. Retry, because any software's transaction causes that, such
	// as kube-proxy's.
	for range 5 {
		tx, err := f.removal(name)
		if err != nil {
			return err
		}
		if err := f.nft.Commit(tx); !errors.Is(err, unix.ERESTART) {
			return err
		}
	}
	return ErrStillNeeded
}

// removal returns the transaction of RemoveAbandoned. A gateway that starts after the checks installs its fence first.
// That changes the ruleset's generation, so the kernel then rejects the transaction.
func (f *Fence) removal(name string) (*wire.Transaction, error) {
	var generation uint32
	if err := f.host.InNamespace(func() (err error) {
		generation, err = nft.Generation()
		return err
	}); err != nil {
		return nil, err
	}
	if exists, err := f.GatewayExists(); err != nil || exists {
		return nil, cmp.Or(err, ErrStillNeeded)
	}
	vips, err := f.Addrs()
	if err != nil {
		return nil, err
	}
	if claimed, err := f.host.Claimed(vips); err != nil || len(claimed) > 0 {
		return nil, cmp.Or(err, ErrStillNeeded)
	}
	found, err := f.Tables(name)
	tx := wire.AtGeneration(generation)
	for _, t := range found {
		tx.DeleteTable(t)
	}
	return tx, err
}

// Tables returns the kernel's tables that have one of the names, in the families that a gateway uses.
func (f *Fence) Tables(names ...string) (found []wire.Table, err error) {
	for _, t := range tables {
		all, err := f.nft.Tables(t.Family)
		if err != nil {
			return nil, fmt.Errorf("list the tables of family %s: %w", t.Family, err)
		}
		for _, name := range names {
			if _, exists := all[name]; exists {
				found = append(found, wire.Table{Family: t.Family, Name: name})
			}
		}
	}
	return found, nil
}

// GatewayExists reports whether a gateway's process is on this host. It looks for the raw socket with which a gateway renews its
// fence, which every release opens before it installs the fence. /proc lists a raw socket's protocol number as its port.
func (f *Fence) GatewayExists() (exists bool, err error) {
	err = f.host.InNamespace(func() error {
		for _, list := range []string{"raw", "raw6"} {
			sockets, err := os.ReadFile("/proc/thread-self/net/" + list)
			if withoutIPv6 := list == "raw6" && errors.Is(err, fs.ErrNotExist); err != nil && !withoutIPv6 {
				return fmt.Errorf("list the raw sockets: %w", err)
			}
			exists = exists || bytes.Contains(sockets, fmt.Appendf(nil, ":%04X ", renewProtocol)) // in place of a port
		}
		return nil
	})
	return exists, err
}
