package wire

import (
	"encoding/binary"
	"errors"
	"strings"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Query asks the kernel for objects.
type Query struct {
	Message uint16 // such as unix.NFT_MSG_GETRULE
	Family  Family
	Names   map[uint16]string // the attributes that narrow the query, such as the table's name
	One     bool              // the query names one object, and is no dump
}

// Ask sends a query, and calls visit for each attribute of each object, and end after each object. visit may keep the values.
// A missing object causes no call and no error. Any transaction in the network namespace interrupts a dump, so Ask repeats an
// interrupted one, and visits only the objects of a complete one.
func (c *Conn) Ask(q Query, visit func(kind uint16, value string) error, end func()) error {
	var r netlink.Request
	flags := uint16(unix.NLM_F_DUMP)
	if q.One {
		flags = unix.NLM_F_ACK
	}
	r.BeginNetfilter(unix.NFNL_SUBSYS_NFTABLES<<8|q.Message, flags, 0, uint8(q.Family))
	for kind, name := range q.Names {
		r.PutText(kind, name)
	}
	r.End()
	c.mu.Lock()
	defer c.mu.Unlock()
	objects, err := listwatch.RetryDump(func() (objects []string, err error) {
		err = c.sock.Ask(&r, func(body []byte) error {
			if len(body) < GenericHeaderLen {
				return netlink.ErrTruncated
			}
			objects = append(objects, string(body[GenericHeaderLen:]))
			return nil
		})
		return objects, err
	})
	switch {
	case errors.Is(err, unix.ENOENT):
		return nil
	case errors.Is(err, unix.EINVAL) && q.Names == nil: // nfnetlink's answer for a subsystem that it does not have
		return ErrNoNFTables
	case err != nil:
		return err
	}
	for _, attributes := range objects {
		if err := netlink.Attributes(attributes, visit); err != nil {
			return err
		}
		end()
	}
	return nil
}

// GenericHeaderLen is the size of the struct nfgenmsg that begins the body of a message.
const GenericHeaderLen = 4

// Uint32 decodes a number of nftables. It returns 0 for a value of another length.
func Uint32(value string) uint32 {
	if len(value) != 4 {
		return 0
	}
	return binary.BigEndian.Uint32([]byte(value))
}

func uint64Of(value string) uint64 {
	if len(value) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64([]byte(value))
}

// Text decodes a name.
func Text(value string) string { return strings.TrimRight(value, "\x00") }

// ourRuleMarker is the type of a user-data entry that marks a rule as written by Sallyport. nft does not list it, so a rule
// restored from a saved listing lacks it. Such a rule may be encoded differently, although it has the same comment, so it must
// not pass for Sallyport's.
const ourRuleMarker userdata.Type = 83

// RuleComment returns the comment in a rule's user data, or "" if other software has written the rule.
func RuleComment(data string) string {
	if userDataText(data, ourRuleMarker) == "" {
		return ""
	}
	return userDataText(data, userdata.TypeComment)
}

// userDataText returns a text from user data, which is a list of type, length and value (libnftnl's udata.h).
func userDataText(data string, kind userdata.Type) string {
	for len(data) >= 2 && len(data) >= 2+int(data[1]) {
		value := data[2 : 2+int(data[1])]
		if data[0] == byte(kind) {
			return Text(value)
		}
		data = data[2+len(value):]
	}
	return ""
}

// ChainNames returns the names of a table's chains.
func (c *Conn) ChainNames(t Table) (names []string, err error) {
	var table, name string
	err = c.Ask(Query{Message: unix.NFT_MSG_GETCHAIN, Family: t.Family}, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_CHAIN_TABLE:
			table = Text(value)
		case unix.NFTA_CHAIN_NAME:
			name = Text(value)
		}
		return nil
	}, func() {
		if table == t.Name { // the kernel dumps the chains of all tables
			names = append(names, name)
		}
	})
	return names, err
}

// Tables returns the flags of a family's tables, by name.
func (c *Conn) Tables(f Family) (map[string]uint32, error) {
	tables := map[string]uint32{}
	var name string
	var flags uint32
	err := c.Ask(Query{Message: unix.NFT_MSG_GETTABLE, Family: f}, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_TABLE_NAME:
			name = Text(value)
		case unix.NFTA_TABLE_FLAGS:
			flags = Uint32(value)
		}
		return nil
	}, func() { tables[name], flags = flags, 0 })
	return tables, err
}

// tableQuery returns the query that dumps a table's objects of one kind.
func tableQuery(message uint16, t Table) Query {
	return Query{Message: message, Family: t.Family, Names: map[uint16]string{tableAttribute: t.Name}}
}

// Counters returns the counters of a table, by name.
func (c *Conn) Counters(t Table) (map[string]Counts, error) {
	counters := map[string]Counts{}
	var name, table string
	var object uint32
	var counts Counts
	err := c.Ask(tableQuery(unix.NFT_MSG_GETOBJ, t), func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_OBJ_TABLE:
			table = Text(value)
		case unix.NFTA_OBJ_NAME:
			name = Text(value)
		case unix.NFTA_OBJ_TYPE:
			object = Uint32(value)
		case unix.NFTA_OBJ_DATA:
			return netlink.Attributes(value, func(kind uint16, value string) error {
				switch kind {
				case unix.NFTA_COUNTER_BYTES:
					counts.Bytes = uint64Of(value)
				case unix.NFTA_COUNTER_PACKETS:
					counts.Packets = uint64Of(value)
				}
				return nil
			})
		}
		return nil
	}, func() {
		if table == t.Name && object == unix.NFT_OBJECT_COUNTER {
			counters[name] = counts
		}
		counts = Counts{}
	})
	return counters, err
}

// KernelSet is the declaration of a set or map, as read from the kernel.
type KernelSet struct {
	Flags   uint32 // such as unix.NFT_SET_INTERVAL
	Comment string

	keyType, keyLen, dataType, object uint32 // object is the type of the objects that a map's values refer to
}

// Fits reports whether the set can hold the elements of s.
func (d KernelSet) Fits(s Set) bool {
	// The flags must be equal except for NFT_SET_CONCAT, which not every kernel reports.
	sameFlags := (d.Flags^s.flags())&^nftables.NFT_SET_CONCAT == 0
	sameData := (d.object == unix.NFT_OBJECT_COUNTER) == s.Counters && (d.dataType == unix.NFT_DATA_VERDICT) == s.Chains
	return sameFlags && d.keyLen == concatenation(s.Key).nft.Bytes && sameData
}

// KeyType returns nft's name for the type of the keys, such as ipv4_addr.
func (d KernelSet) KeyType() string {
	var names []string
	// keyType packs the numbers of a concatenation's types into one integer, the last type in the lowest bits.
	for magic := d.keyType; magic != 0; magic >>= nftables.SetConcatTypeBits {
		name := "unknown"
		for _, t := range []Type{IPv4.AddrType(), IPv6.AddrType(), ProtocolType, PortType, MarkType, {nft: nftables.TypeEtherAddr}, {nft: nftables.TypeIFName}} {
			if t.nft.GetNFTMagic() == magic&nftables.SetConcatTypeMask {
				name = t.nft.Name
			}
		}
		names = append([]string{name}, names...)
	}
	return strings.Join(names, " . ")
}

// Sets returns the named sets and maps of a table, by name.
func (c *Conn) Sets(t Table) (map[string]KernelSet, error) {
	sets := map[string]KernelSet{}
	var name string
	var d KernelSet
	err := c.Ask(tableQuery(unix.NFT_MSG_GETSET, t), func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_SET_NAME:
			name = Text(value)
		case unix.NFTA_SET_FLAGS:
			d.Flags = Uint32(value)
		case unix.NFTA_SET_KEY_TYPE:
			d.keyType = Uint32(value)
		case unix.NFTA_SET_KEY_LEN:
			d.keyLen = Uint32(value)
		case unix.NFTA_SET_DATA_TYPE:
			d.dataType = Uint32(value)
		case unix.NFTA_SET_OBJ_TYPE:
			d.object = Uint32(value)
		case unix.NFTA_SET_USERDATA:
			d.Comment = userDataText(value, userdata.NFTNL_UDATA_SET_COMMENT)
		}
		return nil
	}, func() {
		if d.Flags&unix.NFT_SET_ANONYMOUS == 0 {
			sets[name] = d
		}
		d = KernelSet{}
	})
	return sets, err
}

// Elements calls the function each for the elements of a set. There may be many thousands, so their keys are not copied but
// stay slices of the messages that they came in.
func (c *Conn) Elements(t Table, set string, each func(Element)) error {
	q := tableQuery(unix.NFT_MSG_GETSETELEM, t)
	q.Names[unix.NFTA_SET_ELEM_LIST_SET] = set
	return c.Ask(q, func(kind uint16, list string) error {
		if kind != unix.NFTA_SET_ELEM_LIST_ELEMENTS {
			return nil
		}
		return DecodeElements(list, each)
	}, func() {})
}

// DecodeElements calls the function each for the elements in the attribute NFTA_SET_ELEM_LIST_ELEMENTS.
func DecodeElements(list string, each func(Element)) error {
	return netlink.Attributes(list, func(_ uint16, attributes string) error {
		var e Element
		err := netlink.Attributes(attributes, func(kind uint16, value string) (err error) {
			switch kind {
			case unix.NFTA_SET_ELEM_KEY:
				e.Key, err = dataOf(value)
			case nftables.NFTA_SET_ELEM_KEY_END:
				e.KeyEnd, err = dataOf(value)
			case unix.NFTA_SET_ELEM_DATA:
				e.Data, err = dataOf(value)
			case elemObjRef:
				e.Data = Text(value)
			case unix.NFTA_SET_ELEM_FLAGS:
				e.IntervalEnd = Uint32(value)&unix.NFT_SET_ELEM_INTERVAL_END != 0
			case unix.NFTA_SET_ELEM_EXPIRATION:
				e.ExpiresIn = time.Duration(uint64Of(value)) * time.Millisecond
			case unix.NFTA_SET_ELEM_USERDATA:
				e.Comment = userDataText(value, userdata.NFTNL_UDATA_SET_ELEM_COMMENT)
			}
			return err
		})
		if err == nil {
			each(e)
		}
		return err
	})
}

// foreignVerdict stands for a verdict other than goto, which only another program can have put into a map.
const foreignVerdict = "\x00foreign"

// dataOf returns a raw value, or the name of the chain that a goto leads to.
func dataOf(value string) (data string, err error) {
	err = netlink.Attributes(value, func(kind uint16, value string) error {
		switch kind {
		case unix.NFTA_DATA_VALUE:
			data = value
		case unix.NFTA_DATA_VERDICT:
			return netlink.Attributes(value, func(kind uint16, value string) error {
				switch {
				case kind == unix.NFTA_VERDICT_CODE && int32(Uint32(value)) != unix.NFT_GOTO:
					data = foreignVerdict
				case kind == unix.NFTA_VERDICT_CHAIN && data != foreignVerdict:
					data = Text(value)
				}
				return nil
			})
		}
		return nil
	})
	return data, err
}
