package nft

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// TableReconciler keeps small nftables tables in their desired state. Callers describe each table in full, with
// wire.Transaction.ReplaceTable. It compares them with the kernel, and writes only those that differ. It does not compare
// elements that expire or that rules add.
type TableReconciler struct {
	*wire.Conn
	// CompareDynamic returns the differences in those elements that expire or that rules add. Pending and Watch call it. It may
	// be nil.
	CompareDynamic func(wire.Table) []netfilter.Pending

	mu     sync.Mutex
	flags  uint32 // the table flags that every table gets; see Own
	wanted map[wire.Table]*wire.TableSpec
}

// NewTableReconciler returns a TableReconciler for the network namespace of the calling thread.
func NewTableReconciler() (*TableReconciler, error) {
	c, err := wire.Open()
	if err != nil {
		return nil, err
	}
	return &TableReconciler{Conn: c, wanted: map[wire.Table]*wire.TableSpec{}}, nil
}

// Own makes this process the owner of the tables that it keeps from now on, if the kernel supports that. No other process can
// change an owned table (NFT_TABLE_F_OWNER). NFT_TABLE_F_PERSIST keeps the table when the process ends.
func (k *TableReconciler) Own() {
	k.mu.Lock()
	defer k.mu.Unlock()
	if supportsTableFlag(k.Conn, wire.Persist) {
		k.flags = wire.Owner | wire.Persist
	}
}

// Write records the transaction's tables as the desired state, and commits it without comparing it with the kernel first.
func (k *TableReconciler) Write(tx *wire.Transaction) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.want(tx)
	return withOwnerHint(k.Commit(tx))
}

// Keep makes the kernel equal to the transaction's tables, and reports whether it replaced one. If only set elements differ,
// Keep corrects those and does not replace the table. A replaced table's counters keep their values.
func (k *TableReconciler) Keep(tx *wire.Transaction) (replaced bool, err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.want(tx)
	for t, want := range tx.TableSpecs() {
		have, err := readOnce(k.Conn, t, slices.Collect(maps.Keys(want.Chains))...)
		if err != nil {
			return false, fmt.Errorf("read table %s: %w", t, err)
		}
		if len(structureDifferences(t, want, have)) == 0 && k.Commit(elementChanges(t, want, have)) == nil {
			tx.Omit(t)
			continue
		}
		for name := range want.Counters {
			want.Counters[name] = have.counters[name]
		}
	}
	err = k.Commit(tx)
	return err == nil && !tx.Empty(), withOwnerHint(err)
}

// want records the transaction's tables as the desired state. The caller holds k.mu.
func (k *TableReconciler) want(tx *wire.Transaction) {
	for t, want := range tx.TableSpecs() {
		want.Flags = k.flags
		k.wanted[t] = want
	}
}

// SetElement adds an element to a set or deletes it, without reading the table. It is no error if the table is missing.
func (k *TableReconciler) SetElement(t wire.Table, set wire.Set, e wire.Element, present bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	want := k.wanted[t]
	if want == nil {
		return nil
	}
	var tx wire.Transaction
	want.Elements[set.Name] = slices.DeleteFunc(want.Elements[set.Name], func(other wire.Element) bool { return other.Key == e.Key })
	if present {
		want.Elements[set.Name] = append(want.Elements[set.Name], e)
		tx.AddElements(t, set, e)
	} else {
		tx.DeleteElements(t, set, e)
	}
	if err := k.Commit(&tx); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("change set %s of table %s: %w", set.Name, t, err)
	}
	return nil
}

// Remove deletes a table, whoever wrote it. It is no error if there is none.
func (k *TableReconciler) Remove(t wire.Table) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.wanted, t)
	return withOwnerHint(k.DeleteTable(t))
}

// Pending returns how the kernel now differs from the desired tables.
func (k *TableReconciler) Pending() (all []netfilter.Pending) {
	for _, t := range k.tables() {
		all = append(all, k.pending(t)...)
	}
	slices.SortFunc(all, func(a, b netfilter.Pending) int { return strings.Compare(a.String(), b.String()) })
	return all
}

func (k *TableReconciler) tables() []wire.Table {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Collect(maps.Keys(k.wanted))
}

func (k *TableReconciler) pending(t wire.Table) []netfilter.Pending {
	found := k.differences(t)
	if len(found) == 0 && k.CompareDynamic != nil {
		return k.CompareDynamic(t)
	}
	return found
}

func (k *TableReconciler) differences(t wire.Table) []netfilter.Pending {
	k.mu.Lock()
	defer k.mu.Unlock()
	want := k.wanted[t]
	if want == nil {
		return nil
	}
	have, err := readOnce(k.Conn, t, slices.Collect(maps.Keys(want.Chains))...)
	if err != nil {
		return []netfilter.Pending{{Object: "table " + t.String(), Text: "cannot be read: " + err.Error()}}
	}
	found := structureDifferences(t, want, have)
	if len(found) == 0 && !elementChanges(t, want, have).Empty() {
		found = append(found, netfilter.Pending{Object: "table " + t.String(), Text: "has other set elements than Sallyport wrote"})
	}
	return found
}

// Watch calls changed with a table's name when another program has changed the table. It returns when ctx is done.
func (k *TableReconciler) Watch(ctx context.Context, log *slog.Logger, changed func(what string)) error {
	return k.follower(log, changed).Run(ctx)
}

func (k *TableReconciler) follower(log *slog.Logger, changed func(what string)) listwatch.Follower {
	check := func(t wire.Table, _, _ uint32) {
		if len(k.pending(t)) > 0 {
			changed("table " + t.String())
		}
	}
	follower := followTables(log, k.tables, check)
	subscribe := follower.Open
	follower.Open = func() (*nl.NetlinkSocket, error) {
		socket, err := subscribe()
		for _, t := range k.tables() { // they may have changed before the subscription
			check(t, 0, 0)
		}
		return socket, err
	}
	return follower
}

// structureDifferences compares all but the elements of sets.
func structureDifferences(t wire.Table, want *wire.TableSpec, have *kernelTable) (found []netfilter.Pending) {
	differs := func(kind, name, text string) {
		found = append(found, netfilter.Pending{Object: strings.TrimSpace(fmt.Sprintf("%s %s %s", kind, t, name)), Text: text})
	}
	if !have.exists {
		differs("table", "", "is missing")
		return found
	}
	if have.flags != want.Flags {
		differs("table", "", "is dormant, or has another owner")
	}
	for name, hook := range want.Chains {
		switch shape, there := have.chains[name]; {
		case !there:
			differs("chain", name, "is missing")
		case shape.onWire() != hook || (hook.Type != "" && shape.policy != policyAccept):
			differs("chain", name, "has another hook or policy")
		case !slices.Equal(have.rules[name], want.Rules[name]):
			differs("chain", name, "has other rules than Sallyport wrote")
		}
	}
	// Both maps are by chain, so more entries mean an extra chain with rules.
	if len(have.rules) > len(want.Rules) || !sameKeys(have.sets, want.Sets) || !sameKeys(have.counters, want.Counters) {
		differs("table", "", "has other rules, sets or counters than Sallyport wrote")
	}
	return found
}

func sameKeys[A, B any](a map[string]A, b map[string]B) bool {
	return maps.EqualFunc(a, b, func(A, B) bool { return true })
}

// elementChanges returns the transaction that gives the sets their wanted elements.
func elementChanges(t wire.Table, want *wire.TableSpec, have *kernelTable) *wire.Transaction {
	var tx wire.Transaction
	for name, set := range want.Sets {
		if set.Expires || set.Dynamic {
			continue
		}
		var wanted []element
		for _, e := range want.Elements[name] {
			wanted = append(wanted, elementOf(e))
		}
		gone, added := sortElements(wanted).diff(have.elements[name])
		tx.DeleteElements(t, set, gone.onWire()...)
		tx.AddElements(t, set, added.onWire()...)
	}
	return &tx
}
