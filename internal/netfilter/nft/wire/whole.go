package wire

import "slices"

// Whole is what a transaction puts into a table that it replaces.
type Whole struct {
	Chains   map[string]Hook
	Rules    map[string][]string // the comments of each chain's rules, which identify them
	Sets     map[string]Set
	Elements map[string][]Element

	// The table's flags and the counters' first values may be changed until the transaction is committed.
	Flags    uint32
	Counters map[string]Counts
}

// ReplaceTable puts an empty table in the place of one that may exist.
func (tx *Transaction) ReplaceTable(t Table) {
	w := &Whole{Chains: map[string]Hook{}, Rules: map[string][]string{}, Sets: map[string]Set{}, Elements: map[string][]Element{}, Counters: map[string]Counts{}}
	if tx.wholes == nil {
		tx.wholes = map[Table]*Whole{}
	}
	tx.wholes[t] = w
	tx.EnsureTable(t)
	tx.DeleteTable(t)
	tx.addTable(t, &w.Flags)
}

// Wholes returns the tables that the transaction replaces.
func (tx *Transaction) Wholes() map[Table]*Whole { return tx.wholes }

// Omit takes all changes to a table out of the transaction.
func (tx *Transaction) Omit(t Table) {
	tx.operations = slices.DeleteFunc(tx.operations, func(op operation) bool { return op.table == t })
}
