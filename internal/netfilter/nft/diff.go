package nft

import (
	"maps"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// This file computes the transaction that turns a table as the kernel has it (have) into the compiled table (want or w).

// change is a transaction for one table, and a summary of its contents.
type change struct {
	tx             *wire.Transaction
	table          wire.Table
	chains         int // how many chains it rewrites
	added, removed int // how many set elements
}

// difference returns the change that turns have into w. If the table has to be created, it gets the flags.
func difference(t wire.Table, w *wantedTable, have *kernelTable, flags uint32) *change {
	d := &change{tx: &wire.Transaction{}, table: t}
	d.addOperations(w, have, flags)
	return d
}

// addOperations adds the operations that turn have into w. If have.exists is false, the table is created. The new counters then
// start from have.counters, by which replace carries over the values of the table that it deletes.
func (d *change) addOperations(w *wantedTable, have *kernelTable, flags uint32) {
	tx, counters := d.tx, have.counters
	if !have.exists {
		tx.AddTable(d.table, flags)
		counters = nil // a new table has none to keep or delete
	}
	wantedCounters := map[string]bool{}
	for _, name := range w.counters {
		wantedCounters[name] = true
		if _, exists := counters[name]; !exists {
			tx.AddCounter(d.table, name, have.counters[name])
		}
	}
	chains := map[string]bool{}
	for _, c := range w.chains {
		chains[c.name] = true
		if _, exists := have.chains[c.name]; !exists {
			tx.AddChain(d.table, c.name, c.shape.onWire())
		}
	}
	for _, name := range slices.Sorted(maps.Keys(w.sets)) {
		set := w.set(name, w.sets[name].kind)
		if _, exists := have.sets[name]; !exists {
			tx.AddSet(d.table, set)
		}
		d.syncElements(set, w.sets[name].elements, have.elements[name])
	}
	for _, c := range w.chains {
		d.syncRules(c, have)
	}
	// Delete the unwanted objects last, each only after those that refer to it:
	//   - the rules of stale chains, which refer to sets and maps;
	//   - the sets and maps, which refer to chains and counters;
	//   - the chains and counters.
	var stale []string
	for _, name := range slices.Sorted(maps.Keys(have.chains)) {
		if !chains[name] {
			stale = append(stale, name)
			tx.FlushChain(d.table, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(have.sets)) {
		if _, wanted := w.sets[name]; !wanted {
			tx.DeleteSet(d.table, name)
		}
	}
	for _, name := range stale {
		tx.DeleteChain(d.table, name)
	}
	for _, name := range slices.Sorted(maps.Keys(counters)) {
		if !wantedCounters[name] {
			tx.DeleteCounter(d.table, name)
		}
	}
}

// canUpdateInPlace reports whether the kernel's table can be changed into the wanted one. It cannot if an object has another
// shape, such as a chain at another hook, which only another program or another release can have caused.
func (w *wantedTable) canUpdateInPlace(have *kernelTable) bool {
	if have.flags&^(wire.Owner|wire.Persist) != 0 {
		return false // another flag, such as NFT_TABLE_F_DORMANT
	}
	for _, c := range w.chains {
		if shape, exists := have.chains[c.name]; exists && shape != c.shape {
			return false
		}
	}
	for name, set := range w.sets {
		if declared, exists := have.sets[name]; exists && !declared.Fits(w.set(name, set.kind)) {
			return false
		}
	}
	return true
}

// If more than manyRanges ranges must be deleted from an interval set, it may be faster to flush the set and fill it again.
const manyRanges = 512

// syncElements brings one set up to date. Removals come first, for two reasons. A new interval may overlap the one that it
// replaces, and the value of a map's element cannot be changed in place.
func (d *change) syncElements(set wire.Set, want, have elements) {
	if set.Dynamic { // the rules fill such a set themselves
		return
	}
	gone, added := want.diff(have)
	// Deleting thousands of ranges one by one takes seconds. Flushing and refilling costs about a quarter as much for each
	// element, so it pays once more than a quarter of the elements go.
	if set.Interval && len(gone) > max(manyRanges, len(have)/4) {
		d.tx.FlushSet(d.table, set.Name)
		d.removed += len(have)
		gone, added = nil, want
	}
	d.tx.DeleteElements(d.table, set, gone.onWire()...)
	d.tx.AddElements(d.table, set, added.onWire()...)
	d.removed += len(gone)
	d.added += len(added)
}

func (e elements) onWire() []wire.Element {
	list := make([]wire.Element, len(e))
	for i, el := range e {
		list[i] = wire.Element{Key: el.first, KeyEnd: el.last, Data: el.data}
	}
	return list
}

// matchesKernel reports whether the kernel's chain has exactly these rules. It compares their comments, each of which begins with
// a digest of its rule.
func (c wantedChain) matchesKernel(have *kernelTable) bool {
	sameComment := func(want kernelRule, comment string) bool { return want.comment == comment }
	return slices.EqualFunc(c.rules, have.rules[c.name], sameComment)
}

// syncRules rewrites a chain unless it has exactly the wanted rules, in the wanted order.
func (d *change) syncRules(c wantedChain, have *kernelTable) {
	if c.matchesKernel(have) {
		return
	}
	d.chains++
	// Flush even a chain that was empty when it was read. The host's agent and gateway share some tables, so the other process
	// may have filled it since.
	d.tx.FlushChain(d.table, c.name)
	for _, l := range c.rules {
		d.tx.AddRule(d.table, c.name, l.comment, l.statement)
	}
}
