package wire

import (
	"cmp"
	"fmt"

	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Transaction is a list of changes that take effect together. Adding a table, chain, set, counter or element that
// exists already is no error. The zero Transaction is empty.
type Transaction struct {
	operations []operation
	tableSpecs map[Table]*TableSpec // the new contents of each table that ReplaceTable has replaced
}

// operation is one change. Its messages have the operation's place in the transaction as their sequence number.
type operation struct {
	what    string   // describes the operation in an error
	options []string // kernel options (CONFIG_…) that it uses; substitute.go has what is sent if they are missing
	table   Table
	encode  func(*encoder)
}

// Empty reports whether the transaction changes nothing.
func (tx *Transaction) Empty() bool { return len(tx.operations) == 0 }

func (tx *Transaction) add(t Table, what string, encode func(*encoder)) {
	tx.operations = append(tx.operations, operation{what: what, table: t, encode: encode})
}

// AddTable creates a table, or sets the flags of one that exists.
func (tx *Transaction) AddTable(t Table, flags uint32) { tx.addTable(t, &flags) }

// addTable takes the flags by pointer, because TableSpec.Flags may change until the transaction is encoded.
func (tx *Transaction) addTable(t Table, flags *uint32) {
	tx.add(t, "add table "+t.String(), func(e *encoder) {
		e.message(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE, func() { e.Put32(unix.NFTA_TABLE_FLAGS, *flags) })
	})
}

// EnsureTable creates a table, and leaves one that exists as it is.
func (tx *Transaction) EnsureTable(t Table) {
	tx.add(t, "add table "+t.String(), func(e *encoder) { e.message(unix.NFT_MSG_NEWTABLE, unix.NLM_F_CREATE, func() {}) })
}

// DeleteTable deletes a table with all its contents.
func (tx *Transaction) DeleteTable(t Table) {
	tx.add(t, "delete table "+t.String(), func(e *encoder) { e.message(unix.NFT_MSG_DELTABLE, 0, func() {}) })
}

// AddChain creates a chain. A base chain gets the policy accept.
func (tx *Transaction) AddChain(t Table, name string, h Hook) {
	if spec := tx.tableSpecs[t]; spec != nil {
		spec.Chains[name] = h
	}
	tx.add(t, "add chain "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_NEWCHAIN, unix.NLM_F_CREATE, func() {
			e.PutText(unix.NFTA_CHAIN_NAME, name)
			if h.Type == "" {
				return
			}
			e.PutText(unix.NFTA_CHAIN_TYPE, h.Type)
			at := e.Nest(unix.NFTA_CHAIN_HOOK)
			e.Put32(unix.NFTA_HOOK_HOOKNUM, h.Number)
			e.Put32(unix.NFTA_HOOK_PRIORITY, uint32(h.Priority))
			if h.Device != "" {
				e.PutText(unix.NFTA_HOOK_DEV, h.Device)
			}
			e.Close(at)
		})
	})
}

// FlushChain deletes all rules of a chain.
func (tx *Transaction) FlushChain(t Table, name string) {
	tx.add(t, "flush chain "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_DELRULE, 0, func() { e.PutText(unix.NFTA_RULE_CHAIN, name) })
	})
}

// DeleteChain deletes a chain to which nothing refers.
func (tx *Transaction) DeleteChain(t Table, name string) {
	tx.add(t, "delete chain "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_DELCHAIN, 0, func() { e.PutText(unix.NFTA_CHAIN_NAME, name) })
	})
}

// AddRule appends a rule to a chain. The comment may be empty. If the transaction replaces the whole table (ReplaceTable), a hash
// of the rule is put before the comment. That hash later shows whether the kernel still has the same rule.
func (tx *Transaction) AddRule(t Table, chain, comment string, statements ...Statement) {
	rule := All(statements...)
	if spec := tx.tableSpecs[t]; spec != nil {
		comment = rule.Comment(t.Family, comment)
		spec.Rules[chain] = append(spec.Rules[chain], comment)
	}
	tx.operations = append(tx.operations, operation{what: "add a rule to chain " + chain, options: rule.options(), table: t, encode: func(e *encoder) {
		expressions := e.expressions(rule) // first, because it declares the rule's anonymous sets
		e.message(unix.NFT_MSG_NEWRULE, unix.NLM_F_CREATE|unix.NLM_F_APPEND, func() {
			e.PutText(unix.NFTA_RULE_CHAIN, chain)
			e.Put(unix.NFTA_RULE_EXPRESSIONS|unix.NLA_F_NESTED, expressions...)
			if comment != "" {
				withComment := userdata.AppendString(nil, userdata.TypeComment, comment)
				e.Put(unix.NFTA_RULE_USERDATA, userdata.AppendString(withComment, ourRuleMarker, "yes")...)
			}
		})
	}})
}

// AddCounter creates a counter that starts at the given value.
func (tx *Transaction) AddCounter(t Table, name string, start Counts) {
	spec := tx.tableSpecs[t]
	if spec != nil {
		spec.Counters[name] = start
	}
	tx.add(t, "add counter "+name, func(e *encoder) {
		if spec != nil {
			start = spec.Counters[name] // may have been changed since, to continue the old table's count
		}
		e.message(unix.NFT_MSG_NEWOBJ, unix.NLM_F_CREATE, func() {
			e.PutText(unix.NFTA_OBJ_NAME, name)
			e.Put32(unix.NFTA_OBJ_TYPE, unix.NFT_OBJECT_COUNTER)
			at := e.Nest(unix.NFTA_OBJ_DATA)
			e.Put64(unix.NFTA_COUNTER_BYTES, start.Bytes)
			e.Put64(unix.NFTA_COUNTER_PACKETS, start.Packets)
			e.Close(at)
		})
	})
}

// DeleteCounter deletes a counter to which nothing refers.
func (tx *Transaction) DeleteCounter(t Table, name string) {
	tx.add(t, "delete counter "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_DELOBJ, 0, func() {
			e.PutText(unix.NFTA_OBJ_NAME, name)
			e.Put32(unix.NFTA_OBJ_TYPE, unix.NFT_OBJECT_COUNTER)
		})
	})
}

// encoder writes the messages of a batch.
type encoder struct {
	netlink.Request
	missingOptions map[string]bool // the build options that this kernel lacks; statements then use iptables extensions
	table          Table           // the current operation's table
	seq            uint32          // the current operation's sequence number
	lastSet        uint32          // the ID of the last set that was declared
	err            error
}

// tableAttribute is the type of the attribute that names the table, in every message about a table or its contents.
const tableAttribute = 1

func (e *encoder) message(kind, flags uint16, attributes func()) {
	e.BeginNetfilter(unix.NFNL_SUBSYS_NFTABLES<<8|kind, flags, e.seq, uint8(e.table.Family))
	e.PutText(tableAttribute, e.table.Name)
	attributes()
	e.End()
}

// batchDelimiter begins or ends a batch. Its struct nfgenmsg has the subsystem in the place of a resource ID.
func (e *encoder) batchDelimiter(kind uint16) {
	e.Begin(kind, 0, 0)
	e.Append(unix.AF_UNSPEC, unix.NFNETLINK_V0, 0, unix.NFNL_SUBSYS_NFTABLES)
	e.End()
}

func (e *encoder) fail(err error) { e.err = cmp.Or(e.err, err) }

// encode returns the batch. If commit is false, the batch has no end message, so the kernel only validates it and then rolls it
// back.
func (tx *Transaction) encode(missingOptions map[string]bool, commit bool) ([]byte, error) {
	e := &encoder{missingOptions: missingOptions}
	e.batchDelimiter(unix.NFNL_MSG_BATCH_BEGIN)
	for i, op := range tx.operations {
		e.table, e.seq = op.table, uint32(i+1)
		if op.encode(e); e.err != nil {
			return nil, fmt.Errorf("%s: %w", op.what, e.err)
		}
	}
	if commit {
		e.batchDelimiter(unix.NFNL_MSG_BATCH_END)
	}
	return e.Bytes(), nil
}
