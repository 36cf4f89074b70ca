package recording

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strings"
	"unicode"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netlink"
)

// table is an nftables table, as the messages that create it.
type table struct {
	Family   uint8
	Name     string
	Messages []message
}

// nftablesType is added to the type of each message of nftables.
const nftablesType = unix.NFNL_SUBSYS_NFTABLES << 8

// Attributes of include/uapi/linux/netfilter/nf_tables.h that x/sys/unix lacks.
const (
	objHandle, objPad     = 6, 7
	setHandle, setType    = 16, 19
	setCount              = 20
	chainFlags            = 10
	tableName, objectName = 1, 2 // in every kind of message, except that a chain has its name in NFTA_CHAIN_NAME
)

// newTables returns those of Sallyport's tables that have a new shape. It returns none if a transaction came in between.
func newTables() (found []record, err error) {
	s, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_NETFILTER})
	if err != nil {
		return nil, err
	}
	defer s.Close()
	before, beforeErr := nft.Generation()
	tables, readErr := readTables(s)
	after, afterErr := nft.Generation()
	if before != after || errors.Is(readErr, unix.ENOENT) { // a table that ends with its process leaves the generation as it is
		return nil, nil
	}
	if err := errors.Join(beforeErr, readErr, afterErr); err != nil {
		return nil, err
	}
	for _, t := range tables {
		hasNewShape := isNew(t.shapes()...)
		if hasNewSize := t.trimSets(); hasNewShape || hasNewSize {
			found = append(found, record{Table: t})
		}
	}
	return found, nil
}

func readTables(s *netlink.Socket) (tables []*table, err error) {
	all, err := dump(s, message{Type: nftablesType | unix.NFT_MSG_GETTABLE, Header: make([]byte, 4)}, 0)
	for _, m := range all {
		if t := (&table{Family: m.Header[0], Name: m.Attributes.text(tableName)}); strings.HasPrefix(t.Name, "sally") {
			tables = append(tables, t)
			err = errors.Join(err, t.read(s))
		}
	}
	return tables, err
}

// message returns a message about the table.
func (t *table) message(kind uint16, more ...attribute) message {
	return message{nftablesType | kind, []byte{t.Family, 0, 0, 0}, append(attributes{{tableName, []byte(t.Name + "\x00")}}, more...)}
}

// read lists the table's objects in an order in which they can be created. It leaves out what only the kernel sets, and the
// table's flags, which Sallyport chooses by the kernel.
func (t *table) read(s *netlink.Socket) (err error) {
	list := func(request message, creates uint16, omit ...uint16) (own []message) {
		all, dumpErr := dump(s, request, nftablesType|creates)
		err = errors.Join(err, dumpErr)
		for _, m := range all {
			if m.Attributes.text(tableName) == t.Name { // not every dump is filtered
				own = append(own, message{m.Type, request.Header, m.Attributes.without(omit...)})
			}
		}
		return own
	}
	t.Messages = slices.Concat([]message{t.message(unix.NFT_MSG_NEWTABLE)},
		list(t.message(unix.NFT_MSG_GETCHAIN), unix.NFT_MSG_NEWCHAIN, unix.NFTA_CHAIN_HANDLE, unix.NFTA_CHAIN_USE, unix.NFTA_CHAIN_PAD, chainFlags),
		list(t.message(unix.NFT_MSG_GETOBJ), unix.NFT_MSG_NEWOBJ, objHandle, unix.NFTA_OBJ_USE, objPad))
	for i, set := range list(t.message(unix.NFT_MSG_GETSET), unix.NFT_MSG_NEWSET, setHandle, setType, setCount, unix.NFTA_SET_PAD) {
		set.Attributes = append(set.Attributes, attribute{unix.NFTA_SET_ID, binary.BigEndian.AppendUint32(nil, uint32(i+1))})
		t.Messages = append(t.Messages, set)
		flags, name := set.Attributes.number(unix.NFTA_SET_FLAGS), attribute{objectName, set.Attributes.get(objectName)}
		if flags&unix.NFT_SET_EVAL != 0 { // packets have added its elements
			continue
		}
		var elements attributes
		for _, m := range list(t.message(unix.NFT_MSG_GETSETELEM, name), 0) {
			elements = append(elements, parse(m.Attributes.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS))...)
		}
		if flags&unix.NFT_SET_INTERVAL != 0 && flags&nftables.NFT_SET_CONCAT == 0 {
			slices.SortFunc(elements, compareBounds)
		}
		t.Messages = append(t.Messages, t.message(unix.NFT_MSG_NEWSETELEM, name, attribute{unix.NFTA_SET_ELEM_LIST_ELEMENTS, elements.bytes()}))
	}
	rules := list(t.message(unix.NFT_MSG_GETRULE), unix.NFT_MSG_NEWRULE, unix.NFTA_RULE_HANDLE, unix.NFTA_RULE_POSITION, unix.NFTA_RULE_PAD)
	for _, rule := range rules {
		rule.Attributes.edit(unix.NFTA_RULE_EXPRESSIONS, withoutOptionFlags)
	}
	t.Messages = append(t.Messages, rules...)
	return err
}

// withoutOptionFlags corrects the one expression whose dump the kernel refuses: a write of a TCP option must have no flags.
func withoutOptionFlags(expressions attributes) attributes {
	for i, e := range expressions {
		if expression := parse(e.Value); expression.text(unix.NFTA_EXPR_NAME) == "exthdr" {
			expression.edit(unix.NFTA_EXPR_DATA, func(data attributes) attributes {
				if data.get(unix.NFTA_EXTHDR_SREG) == nil {
					return data
				}
				return data.without(unix.NFTA_EXTHDR_FLAGS)
			})
			expressions[i].Value = expression.bytes()
		}
	}
	return expressions
}

// compareBounds orders the bounds of ranges as the kernel wants them: ascending, and an end before the start that follows it.
func compareBounds(a, b attribute) int {
	x, y := parse(a.Value), parse(b.Value)
	return cmp.Or(bytes.Compare(x.get(unix.NFTA_SET_ELEM_KEY), y.get(unix.NFTA_SET_ELEM_KEY)),
		cmp.Compare(y.number(unix.NFTA_SET_ELEM_FLAGS), x.number(unix.NFTA_SET_ELEM_FLAGS)))
}

// Under emulation, a set of ranges takes 10 ms for each element. So a set keeps only fewElements, unless it is the first of its
// layout and its order of magnitude. mostElements allows for the 512 destinations of a route.
const (
	fewElements  = 4
	mostElements = 1024
)

// trimSets removes elements, and reports whether a set has a new size.
func (t *table) trimSets() (hasNewSize bool) {
	for i, m := range t.Messages {
		if m.Type != nftablesType|unix.NFT_MSG_NEWSETELEM {
			continue
		}
		set := t.Messages[i-1].Attributes
		m.Attributes.edit(unix.NFTA_SET_ELEM_LIST_ELEMENTS, func(elements attributes) attributes {
			size := min(len(elements), mostElements)
			layout := fmt.Sprintln(set.number(unix.NFTA_SET_FLAGS), set.number(unix.NFTA_SET_KEY_LEN), set.number(unix.NFTA_SET_DATA_LEN))
			if size > fewElements && isNew(fmt.Sprint(layout, bits.Len(uint(size))/2)) {
				hasNewSize = true
				return elements[:size]
			}
			return elements[:min(size, fewElements)]
		})
	}
	return hasNewSize
}

func (t *table) shapes() (all []string) {
	add := func(parts ...any) { all = append(all, fmt.Sprintln(t.Family, t.Name, parts)) }
	counts := map[uint16]uint{}
	for _, m := range t.Messages {
		counts[m.Type]++
		a := m.Attributes
		switch m.Type &^ nftablesType {
		case unix.NFT_MSG_NEWCHAIN:
			hook := parse(a.get(unix.NFTA_CHAIN_HOOK))
			add("chain", kindOf(a.text(unix.NFTA_CHAIN_NAME)), a.text(unix.NFTA_CHAIN_TYPE),
				hook.number(unix.NFTA_HOOK_HOOKNUM), hook.number(unix.NFTA_HOOK_PRIORITY))
		case unix.NFT_MSG_NEWOBJ:
			add("object", a.number(unix.NFTA_OBJ_TYPE))
		case unix.NFT_MSG_NEWSET:
			add("set", kindOf(a.text(objectName)), a.number(unix.NFTA_SET_FLAGS), a.number(unix.NFTA_SET_KEY_LEN), a.number(unix.NFTA_SET_DATA_LEN))
		case unix.NFT_MSG_NEWSETELEM:
			for _, e := range parse(a.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS)) {
				add("element", kindOf(a.text(objectName)), parse(e.Value).lengths())
			}
		case unix.NFT_MSG_NEWRULE:
			chain := kindOf(a.text(unix.NFTA_RULE_CHAIN))
			var names []string
			for _, e := range parse(a.get(unix.NFTA_RULE_EXPRESSIONS)) {
				expression := parse(e.Value)
				names = append(names, expression.text(unix.NFTA_EXPR_NAME))
				add("expression", chain, expressionShape(expression))
			}
			add("rule", chain, names)
		}
		// A limit on sizes shows in the longest name or comment, and in the largest table.
		if m.Type == nftablesType|unix.NFT_MSG_NEWSETELEM {
			continue // see trimSets
		}
		for _, one := range a {
			add("size", m.Type, one.Kind, bits.Len(uint(len(one.Value)))/2)
		}
	}
	for kind, n := range counts {
		add("count", kind, bits.Len(n)/2)
	}
	return all
}

// expressionShape keeps the numbers of an expression, such as its offset. Of the data that it compares or loads, it keeps the length.
func expressionShape(expression attributes) string {
	name := expression.text(unix.NFTA_EXPR_NAME)
	shape := name
	for _, a := range parse(expression.get(unix.NFTA_EXPR_DATA)) {
		isSeed := name == "hash" && a.Kind == unix.NFTA_HASH_SEED
		if len(a.Value) == 4 && !isSeed {
			shape += fmt.Sprintf(" %d=%x", a.Kind, a.Value)
		} else {
			shape += fmt.Sprintf(" %d[%d]", a.Kind, bits.Len(uint(len(a.Value))))
		}
	}
	return shape
}

// kindOf returns the start of a name, before a number or an address.
func kindOf(name string) string {
	if end := strings.IndexFunc(name, unicode.IsDigit); end >= 0 {
		return name[:end]
	}
	return name
}
