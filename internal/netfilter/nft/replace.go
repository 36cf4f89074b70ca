package nft

import (
	"errors"
	"fmt"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// standInSuffix ends the name of the copy that filters packets while a table is being replaced.
const standInSuffix = "_next"

func standInOf(t wire.Table) wire.Table {
	return wire.Table{Family: t.Family, Name: t.Name + standInSuffix}
}

// replace deletes a table that cannot be changed into the wanted one, and recreates it with the given table flags. Counters keep
// their values. m is the Applier's copy of the kernel's table.
//
// One transaction alone would leave a gap: the kernel switches to the new rules at the start of a commit, but fills a
// new map of ranges at its end (net/netfilter/nft_set_pipapo.c, nft_pipapo_commit). So a copy under another name
// filters packets meanwhile.
func (a *Applier) replace(m *mirror, want *wantedTable, flags uint32) (d *change, err error) {
	standIn := standInOf(m.table)
	if err := m.conn.DeleteTable(standIn); err != nil {
		return nil, err
	}
	// The difference from an empty table creates the whole copy.
	if err := a.commit(m.conn, difference(standIn, want, &kernelTable{}, 0).tx); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, m.conn.DeleteTable(standIn)) }()
	counters, err := m.conn.Counters(m.table)
	if err != nil {
		return nil, fmt.Errorf("read the counters: %w", err)
	}
	d = &change{tx: &wire.Transaction{}, table: m.table}
	d.tx.DeleteTable(m.table)
	d.addOperations(want, &kernelTable{counters: counters}, flags)
	return d, a.commit(m.conn, d.tx)
}

// removeStandIn removes the copy that an earlier process has left behind if it died during a replacement.
func (m *mirror) removeStandIn() error {
	if m.tempCopyGone {
		return nil
	}
	err := m.conn.DeleteTable(standInOf(m.table))
	m.tempCopyGone = err == nil
	return err
}
