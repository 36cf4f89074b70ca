package wire

import "slices"

// TableSpec records the contents that a transaction gives to a table after ReplaceTable. nft.TableReconciler compares it
// with the kernel, to skip the tables that are already correct.
type TableSpec struct {
	Chains   map[string]Hook
	Rules    map[string][]string // the comments of each chain's rules, which identify them
	Sets     map[string]Set
	Elements map[string][]Element

	// The table's flags and the counters' first values may be changed until the transaction is committed.
	Flags    uint32
	Counters map[string]Counts
}

// ReplaceTable puts an empty table in the place of one that may exist. It adds the table before it deletes it, because deleting a
// missing table would fail the whole transaction.
func (tx *Transaction) ReplaceTable(t Table) {
	w := &TableSpec{
		Chains: map[string]Hook{}, Rules: map[string][]string{}, Sets: map[string]Set{},
		Elements: map[string][]Element{}, Counters: map[string]Counts{},
	}
	if tx.tableSpecs == nil {
		tx.tableSpecs = map[Table]*TableSpec{}
	}
	tx.tableSpecs[t] = w
	tx.EnsureTable(t)
	tx.DeleteTable(t)
	tx.addTable(t, &w.Flags)
}

// TableSpecs returns the tables that the transaction replaces.
func (tx *Transaction) TableSpecs() map[Table]*TableSpec { return tx.tableSpecs }

// Omit takes all changes to a table out of the transaction.
func (tx *Transaction) Omit(t Table) {
	tx.operations = slices.DeleteFunc(tx.operations, func(op operation) bool { return op.table == t })
}
