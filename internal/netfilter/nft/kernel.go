package nft

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink"
)

// kernelTable is the state of an nftables table, as read from the kernel over netlink.
type kernelTable struct {
	exists   bool
	flags    uint32
	chains   map[string]chainShape
	rules    map[string][]string       // the comments of each chain's rules, in order
	sets     map[string]wire.KernelSet // sets and maps
	elements map[string]elements
	counters map[string]wire.Counts
}

// chainShape is the declaration of a chain. If it differs from the wanted one, the table is replaced.
type chainShape struct {
	kind     string // the chain type: "filter", "nat" or "route"; "" for a regular chain
	hook     uint32
	priority int32
	policy   uint32
	device   string // in family netdev
}

func (s chainShape) onWire() wire.Hook {
	return wire.Hook{Type: s.kind, Number: s.hook, Priority: s.priority, Device: s.device}
}

// maxReads bounds the attempts to read a table while the rules keep changing.
const maxReads = 20

// read reads the whole table, and also returns the generation of the ruleset that it was read in. It starts again if the rules
// changed meanwhile, because the kernel's dumps are only consistent within one generation.
func read(c *wire.Conn, t wire.Table) (table *kernelTable, of uint32, err error) {
	for range maxReads {
		before, err := generation(c)
		if err != nil {
			return nil, 0, err
		}
		table, err := readOnce(c, t)
		if err != nil && !errors.Is(err, nl.ErrDumpInterrupted) {
			return nil, 0, fmt.Errorf("read table %s: %w", t, err)
		}
		after, errAfter := generation(c)
		if errAfter != nil {
			return nil, 0, errAfter
		}
		if err == nil && before == after {
			return table, after, nil
		}
	}
	return nil, 0, fmt.Errorf("read table %s: the ruleset kept changing", t)
}

// Generation returns a number that changes with every transaction of nftables, whoever makes it.
func Generation() (uint32, error) { return withConn(generation) }

func generation(c *wire.Conn) (id uint32, err error) {
	err = c.Ask(wire.Query{Message: unix.NFT_MSG_GETGEN, One: true}, func(kind uint16, value string) error {
		if kind == unix.NFTA_GEN_ID {
			id = wire.Uint32(value)
		}
		return nil
	}, func() {})
	if err != nil {
		return 0, fmt.Errorf("ask for the generation of the rules: %w", err)
	}
	return id, nil
}

// readOnce reads a table. If chains are named, it looks up only those. A dump of all chains can be slow, because it may include
// the thousands of kube-proxy.
func readOnce(c *wire.Conn, t wire.Table, chains ...string) (*kernelTable, error) {
	table := &kernelTable{rules: map[string][]string{}, elements: map[string]elements{}}
	tables, err := c.Tables(t.Family)
	if err != nil {
		return nil, err
	}
	if table.flags, table.exists = tables[t.Name]; !table.exists {
		return table, nil
	}
	if table.chains, err = readChains(c, t, chains...); err != nil {
		return nil, fmt.Errorf("chains: %w", err)
	}
	if err := table.readRules(c, t); err != nil {
		return nil, fmt.Errorf("rules: %w", err)
	}
	if table.sets, err = c.Sets(t); err != nil {
		return nil, fmt.Errorf("sets: %w", err)
	}
	for name, set := range table.sets {
		if set.Flags&unix.NFT_SET_EVAL != 0 { // rules fill it, not the applier
			continue
		}
		found := []element{}
		if err := c.Elements(t, name, func(e wire.Element) { found = append(found, elementOf(e)) }); err != nil {
			return nil, fmt.Errorf("elements of %s: %w", name, err)
		}
		// The kernel has no key twice, so the much slower stable sort of sortElements is not needed.
		slices.SortFunc(found, func(a, b element) int { return a.compare(b.key) })
		table.elements[name] = sortElements(found)
	}
	table.counters, err = c.Counters(t)
	return table, err
}

func elementOf(e wire.Element) element { return element{key{e.Key, cmp.Or(e.KeyEnd, e.Key)}, e.Data} }

// LacksChain reports whether the kernel is known to lack a chain in both address families.
func LacksChain(table, chain string) bool {
	lacks := func(f family) bool {
		found, err := withConn(func(c *wire.Conn) (map[string]chainShape, error) {
			return readChains(c, wire.Table{Family: f, Name: table}, objectName(chain))
		})
		return err == nil && len(found) == 0
	}
	return lacks(ipv4) && lacks(ipv6)
}

// readChains returns the named chains of a table, or all of them if none is named.
func readChains(c *wire.Conn, t wire.Table, names ...string) (map[string]chainShape, error) {
	chains := map[string]chainShape{}
	q := wire.Query{Message: unix.NFT_MSG_GETCHAIN, Family: t.Family}
	if len(names) == 0 {
		return chains, askForChains(c, t, q, chains)
	}
	q.One = true
	for _, name := range names {
		q.Names = map[uint16]string{unix.NFTA_CHAIN_TABLE: t.Name, unix.NFTA_CHAIN_NAME: name}
		if err := askForChains(c, t, q, chains); err != nil {
			return nil, err
		}
	}
	return chains, nil
}

func askForChains(c *wire.Conn, t wire.Table, q wire.Query, chains map[string]chainShape) error {
	return eachChain(c, q, func(table, name string, shape chainShape) {
		if table == t.Name { // not every kernel filters a dump of chains by table
			chains[name] = shape
		}
	})
}

func eachChain(c *wire.Conn, q wire.Query, visit func(table, name string, shape chainShape)) error {
	var name, of string // of is the name of the chain's table
	var shape chainShape
	return c.Ask(q, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_CHAIN_TABLE:
			of = wire.Text(value)
		case unix.NFTA_CHAIN_NAME:
			name = wire.Text(value)
		case unix.NFTA_CHAIN_TYPE:
			shape.kind = wire.Text(value)
		case unix.NFTA_CHAIN_POLICY:
			shape.policy = wire.Uint32(value)
		case unix.NFTA_CHAIN_HOOK:
			return netlink.Attributes(value, func(kind uint16, value string) error {
				switch kind {
				case unix.NFTA_HOOK_HOOKNUM:
					shape.hook = wire.Uint32(value)
				case unix.NFTA_HOOK_PRIORITY:
					shape.priority = int32(wire.Uint32(value))
				case unix.NFTA_HOOK_DEV:
					shape.device = wire.Text(value)
				}
				return nil
			})
		}
		return nil
	}, func() {
		visit(of, name, shape)
		shape = chainShape{}
	})
}

func (table *kernelTable) readRules(c *wire.Conn, t wire.Table) error {
	var chain, of, comment string // of is the name of the rule's table
	rules := wire.Query{Message: unix.NFT_MSG_GETRULE, Family: t.Family, Names: map[uint16]string{unix.NFTA_RULE_TABLE: t.Name}}
	return c.Ask(rules, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_RULE_TABLE:
			of = wire.Text(value)
		case unix.NFTA_RULE_CHAIN:
			chain = wire.Text(value)
		case unix.NFTA_RULE_USERDATA:
			comment = wire.RuleComment(value)
		}
		return nil
	}, func() {
		if of == t.Name {
			table.rules[chain] = append(table.rules[chain], comment)
		}
		comment = ""
	})
}
