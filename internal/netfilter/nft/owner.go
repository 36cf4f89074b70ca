package nft

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// An nftables table with the flag NFT_TABLE_F_OWNER can be changed only through the netlink socket that owns it, and is
// deleted when that socket closes. With NFT_TABLE_F_PERSIST (Linux 6.9) it stays, and the next process can take it over.

// Own makes this process the owner of every table that it applies from now on, if the kernel supports that. Other
// programs can then neither change nor flush the table.
func (a *Applier) Own() { a.owning = true }

// Transient returns an Applier whose tables no other program can remove, and which end with this process. It is for kernels that
// have owners (Linux 5.12) but no persistent tables (Linux 6.9). On all other kernels it returns nil.
func (a *Applier) Transient() *Applier {
	useful, _ := withConn(func(c *wire.Conn) (bool, error) {
		return !supportsTableFlag(c, wire.Persist) && supportsTableFlag(c, wire.Owner), nil
	})
	if !useful {
		return nil
	}
	return a.transient()
}

func (a *Applier) transient() *Applier {
	return &Applier{log: a.log, mirrors: map[wire.Table]*mirror{}, commit: a.commit, flags: wire.Owner}
}

// flagsOfNewTables returns the flags to create a table with.
func (a *Applier) flagsOfNewTables(c *wire.Conn) uint32 {
	if !a.owning {
		return a.flags
	}
	if !supportsTableFlag(c, wire.Persist) {
		a.log.Info("before Linux 6.9, other software can remove Sallyport's nftables tables: Sallyport then restores them")
		a.owning = false
		return 0
	}
	return wire.Owner | wire.Persist
}

// supportsTableFlag reports whether the kernel knows a flag of tables.
func supportsTableFlag(c *wire.Conn, flag uint32) bool {
	var probe wire.Transaction
	probe.AddTable(trialTable(ipv4), flag)
	err := c.Check(&probe)
	return !errors.Is(err, unix.EOPNOTSUPP) && !errors.Is(err, unix.EINVAL)
}

// takeOwnership takes ownership of a table that an earlier process left. If that fails, other programs can change the table, as
// they can every table before Linux 6.9.
func (a *Applier) takeOwnership(m *mirror) {
	if !a.owning || m.owned {
		return
	}
	var tx wire.Transaction
	tx.AddTable(m.table, wire.Owner|wire.Persist)
	err := m.conn.Commit(&tx)
	if m.owned = err == nil; err != nil && !errors.Is(err, unix.EPERM) { // EPERM: another Sallyport process owns the table
		a.log.Warn("cannot take ownership of the nftables table: other software can remove it, and Sallyport then restores it",
			"table", m.table.String(), "error", err)
	}
}

// ErrNotPermitted matches the errors of a process that may not change a table.
var ErrNotPermitted = errors.New("another sallyport process on this host owns the table, or this one lacks CAP_NET_ADMIN: stop the other one first")

// withOwnerHint adds advice to an error that may mean that another process owns the table.
func withOwnerHint(err error) error {
	if errors.Is(err, unix.EPERM) {
		return fmt.Errorf("%w: %w", err, ErrNotPermitted)
	}
	return err
}
