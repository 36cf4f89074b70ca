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

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Applier makes the kernel's nftables tables equal to netfilter.Tables, in the network namespace of the calling thread.
type Applier struct {
	log *slog.Logger
	mu  sync.Mutex // one transaction at a time: two would undo each other

	mirrors map[wire.Table]*mirror                    // cached copies of the kernel's tables
	owning  bool                                      // tables get this process as their owner (NFT_TABLE_F_OWNER): see Own
	flags   uint32                                    // NFT_TABLE_F_* for new tables, unless owning; see Transient
	commit  func(*wire.Conn, *wire.Transaction) error // Conn.Commit, except in tests
}

// New checks that this process may use nftables. A kernel without nftables is no error yet: Apply fails on it.
func New(log *slog.Logger) (*Applier, error) {
	if _, err := Generation(); errors.Is(err, unix.EPERM) {
		return nil, fmt.Errorf("use nftables: %w: run as root, or with the capability NET_ADMIN", unix.EPERM)
	}
	return &Applier{log: log, mirrors: map[wire.Table]*mirror{}, commit: (*wire.Conn).Commit}, nil
}

// Apply makes the kernel's table equal to t. Counters go on counting.
func (a *Applier) Apply(_ context.Context, t netfilter.Table) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var want *wantedTable
	var invalid error
	compiled := make(chan struct{})
	m := a.mirror(wire.Table{Family: wire.IP(t.Family), Name: t.Name})
	go func() { // compiles while the table is read, which has to happen on the caller's thread
		m.cache.startApply()
		want, invalid = compileWith(t, m.cache)
		close(compiled)
	}()
	have, err := m.current()
	if <-compiled; invalid != nil {
		return invalid
	}
	// Another program may change the table between our read and our write. The kernel then refuses the whole
	// transaction, and a fresh read shows what is left to do.
	for attempt := 1; err == nil; attempt++ {
		if err = a.write(m, want, have); err == nil || attempt == 3 {
			break
		}
		have, err = m.read()
	}
	if err == nil {
		// An earlier process may have made the table, so take it over. That process may also have ended while it was replacing
		// the table, and have left a temporary copy behind (the stand-in).
		a.takeOwnership(m)
		err = m.removeStandIn()
	}
	m.lastApplyFailed = err != nil
	if err != nil {
		return fmt.Errorf("apply table %s: %w", m.table, withOwnerHint(err))
	}
	return nil
}

// write brings the table from have to want. It changes the table in place if it can, and otherwise replaces it.
func (a *Applier) write(m *mirror, want *wantedTable, have *kernelTable) (err error) {
	// The table numbers its lists of destinations (classes). Reuse the numbers that they have in the kernel.
	want.numberClasses(have)
	flags, inPlace := have.flags, want.canUpdateInPlace(have)
	if have.flags&a.flags != a.flags { // true if the table has lost flags, as by a save and restore of the ruleset
		inPlace = false
	}
	// Choose the flags anew if the table has to be created. That is so in three cases:
	//   - It is missing.
	//   - It cannot be updated in place.
	//   - This process wants to own it, but it lacks Persist, the flag that lets a table outlive its owner.
	lacksPersist := a.owning && flags&wire.Persist == 0
	if !have.exists || !inPlace || lacksPersist {
		flags = a.flagsOfNewTables(m.conn)
	}
	var d *change
	// Replace an existing table if it cannot be updated in place, or if it must gain Persist. Only a new table can get that flag.
	replace := have.exists && (!inPlace || flags&^have.flags&wire.Persist != 0)
	switch {
	case replace:
		d, err = a.replace(m, want, flags)
	default:
		if d = difference(m.table, want, have, flags); d.tx.Empty() { // the table is as wanted
			m.checkedUpTo = m.generation
			return nil
		}
		err = a.commit(m.conn, d.tx)
	}
	if err != nil {
		return err
	}
	if replace || !have.exists {
		m.owned = flags&wire.Owner != 0
	}
	m.checkedUpTo = m.generation // all changes by other software up to this generation of the ruleset are repaired
	a.log.Info("rules changed", "table", m.table.Name, "family", m.table.Family.String(), "rebuilt", replace,
		"chains", d.chains, "elements_added", d.added, "elements_removed", d.removed)
	return nil
}

func (a *Applier) mirror(t wire.Table) *mirror {
	if a.mirrors[t] == nil {
		a.mirrors[t] = &mirror{table: t, bufferSize: eventBufferSize, cache: newFlattenCache()}
	}
	return a.mirrors[t]
}

// Counters reads the counters of a table, of both families together. A table that
// is not there has none.
func (a *Applier) Counters(_ context.Context, table string) (map[string]netfilter.Counts, error) {
	return sumCounters(wire.Table{Family: ipv4, Name: table}, wire.Table{Family: ipv6, Name: table})
}

// CountersOf is Counters for one address family.
func (a *Applier) CountersOf(_ context.Context, table string, family inet.Family) (map[string]netfilter.Counts, error) {
	return sumCounters(wire.Table{Family: wire.IP(family), Name: table})
}

func sumCounters(tables ...wire.Table) (map[string]netfilter.Counts, error) {
	return withConn(func(c *wire.Conn) (map[string]netfilter.Counts, error) {
		sum := map[string]netfilter.Counts{}
		for _, t := range tables {
			counters, err := c.Counters(t)
			if err != nil {
				return nil, fmt.Errorf("read the counters of table %s: %w", t, err)
			}
			for name, n := range counters {
				name = modelName(name) // the name as netfilter.Table has it
				sum[name] = netfilter.Counts{Packets: sum[name].Packets + n.Packets, Bytes: sum[name].Bytes + n.Bytes}
			}
		}
		return sum, nil
	})
}

// Remove deletes one of Sallyport's tables, in one address family.
func (a *Applier) Remove(_ context.Context, table string, family inet.Family) error {
	if !strings.HasPrefix(table, "sally") {
		return fmt.Errorf("remove table %s: not a Sallyport table", table)
	}
	return a.remove(func(name string) bool { return name == table || name == table+standInSuffix }, wire.IP(family))
}

// Cleanup deletes all of Sallyport's tables, whatever version made them, except those that are named.
func (a *Applier) Cleanup(_ context.Context, except ...string) error {
	isUnwanted := func(name string) bool { return strings.HasPrefix(name, "sally_") && !slices.Contains(except, name) }
	return a.remove(isUnwanted, ipv4, ipv6, wire.ARP, wire.Bridge, wire.Netdev)
}

func (a *Applier) remove(which func(string) bool, families ...family) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, err := withConn(func(c *wire.Conn) (none struct{}, err error) {
		var errs []error
		for _, f := range families {
			tables, err := c.Tables(f)
			if err != nil {
				errs = append(errs, fmt.Errorf("list the tables of family %s: %w", f, err))
			}
			for _, name := range slices.Sorted(maps.Keys(tables)) {
				if which(name) {
					errs = append(errs, a.removeTable(c, wire.Table{Family: f, Name: name}))
				}
			}
		}
		return none, errors.Join(errs...)
	})
	if errors.Is(err, wire.ErrNoNFTables) {
		return nil
	}
	return err
}

func (a *Applier) removeTable(c *wire.Conn, t wire.Table) error {
	m := a.mirrors[t]
	if m != nil {
		if err := m.connect(); err != nil {
			return err
		}
		c = m.conn // only the socket that owns a table may delete it
	}
	if err := c.DeleteTable(t); err != nil {
		return withOwnerHint(err)
	}
	if m != nil {
		m.owned = false
	}
	a.log.Info("rules removed", "table", t.Name, "family", t.Family.String())
	return nil
}
