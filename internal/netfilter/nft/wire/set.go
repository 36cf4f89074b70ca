package wire

import (
	"slices"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// Type is the data type of the key or the value of an nftables set. The kernel needs only its size. The rest tells the nft
// program how to list it.
type Type struct {
	nft        nftables.SetDatatype
	hostOrder  bool   // a number in the host's byte order
	expression string // the expression by which nft lists the type (typeof); see TypesOf
}

// The types.
var (
	ProtocolType = Type{nft: nftables.TypeInetProto}
	PortType     = Type{nft: nftables.TypeInetService}
	MarkType     = Type{nft: nftables.TypeMark, hostOrder: true}
	ClassType    = Type{nft: nftables.TypeClassID, hostOrder: true}
	IndexType    = Type{nft: nftables.TypeIFIndex, hostOrder: true}
	numberType   = Type{nft: nftables.TypeInteger, hostOrder: true}
)

// AddrType returns the type of the addresses of IPv4 or IPv6.
func (f Family) AddrType() Type {
	if f == IPv6 {
		return Type{nft: nftables.TypeIP6Addr}
	}
	return Type{nft: nftables.TypeIPAddr}
}

func bytesType(size int) Type {
	t := nftables.TypeInteger
	t.Bytes = uint32(size)
	return Type{nft: t}
}

// concatenation returns the type of several fields in a row. Each is padded to four bytes.
func concatenation(types []Type) Type {
	if len(types) == 1 {
		return types[0]
	}
	var all []nftables.SetDatatype
	for _, t := range types {
		all = append(all, t.nft)
	}
	return Type{nft: nftables.MustConcatSetType(all...)}
}

// byteOrder returns the user data with which nft notes a type's byte order (enum byteorder, include/datatype.h).
func byteOrder(types []Type) uint32 {
	switch {
	case len(types) != 1:
		return 0
	case types[0].hostOrder:
		return 1
	}
	return 2
}

// Set describes a set or a map.
type Set struct {
	Name string
	Key  []Type
	// A map has one of these three: the types of its values, chains to go to, or counters.
	Value    []Type
	Chains   bool
	Counters bool
	// Interval makes each element a range. Numbers in such a key are in network byte order.
	Interval bool
	Expires  bool          // elements may have a timeout
	Timeout  time.Duration // for an element that is added without one; 0 means none
	Dynamic  bool          // rules add elements
	Size     int           // the most elements; 0 means the kernel's default
	Comment  string

	anonymous bool
	id        uint32 // identifies an anonymous set within its batch
}

// Constants of include/uapi/linux/netfilter/nf_tables.h that x/sys/unix lacks.
const (
	setFieldLen = 1 // NFTA_SET_FIELD_LEN
	elemObjRef  = 9 // NFTA_SET_ELEM_OBJREF
)

func (s Set) flags() (flags uint32) {
	for flag, set := range map[uint32]bool{
		unix.NFT_SET_ANONYMOUS | unix.NFT_SET_CONSTANT: s.anonymous,
		unix.NFT_SET_INTERVAL:                          s.Interval,
		nftables.NFT_SET_CONCAT:                        s.Interval && len(s.Key) > 1,
		unix.NFT_SET_MAP:                               s.Chains || len(s.Value) > 0,
		unix.NFT_SET_OBJECT:                            s.Counters,
		unix.NFT_SET_TIMEOUT:                           s.Expires,
		unix.NFT_SET_EVAL:                              s.Dynamic,
	} {
		if set {
			flags |= flag
		}
	}
	return flags
}

// AddSet creates a set. Its user data holds only what every version of nft understands: nft before 1.1.2 crashes on
// the description of a verdict that later versions store.
func (tx *Transaction) AddSet(t Table, s Set) {
	if w := tx.tableSpecs[t]; w != nil { // the transaction also records what the table should contain
		w.Sets[s.Name] = s
	}
	tx.add(t, "add set "+s.Name, func(e *encoder) { e.set(s) })
}

// set declares a set, and returns its ID.
func (e *encoder) set(s Set) uint32 {
	e.lastSet++
	e.message(unix.NFT_MSG_NEWSET, unix.NLM_F_CREATE, func() {
		key := concatenation(s.Key).nft
		e.PutText(unix.NFTA_SET_NAME, s.Name)
		e.Put32(unix.NFTA_SET_ID, e.lastSet)
		e.Put32(unix.NFTA_SET_FLAGS, s.flags())
		e.Put32(unix.NFTA_SET_KEY_TYPE, key.GetNFTMagic())
		e.Put32(unix.NFTA_SET_KEY_LEN, key.Bytes)
		udata := userdata.AppendUint32(nil, userdata.NFTNL_UDATA_SET_KEYBYTEORDER, byteOrder(s.Key))
		switch {
		case s.Chains:
			e.Put32(unix.NFTA_SET_DATA_TYPE, unix.NFT_DATA_VERDICT)
		case s.Counters:
			e.Put32(unix.NFTA_SET_OBJ_TYPE, unix.NFT_OBJECT_COUNTER)
		case len(s.Value) > 0:
			value := concatenation(s.Value).nft
			e.Put32(unix.NFTA_SET_DATA_TYPE, value.GetNFTMagic())
			e.Put32(unix.NFTA_SET_DATA_LEN, value.Bytes)
			udata = userdata.AppendUint32(udata, userdata.NFTNL_UDATA_SET_DATABYTEORDER, byteOrder(s.Value))
		}
		udata = appendTypeOf(udata, userdata.NFTNL_UDATA_SET_KEY_TYPEOF, s.Key)
		udata = appendTypeOf(udata, userdata.NFTNL_UDATA_SET_DATA_TYPEOF, s.Value)
		if s.Comment != "" {
			udata = userdata.AppendString(udata, userdata.NFTNL_UDATA_SET_COMMENT, s.Comment)
		}
		e.Put(unix.NFTA_SET_USERDATA, udata...)
		if s.Timeout != 0 {
			e.Put64(unix.NFTA_SET_TIMEOUT, uint64(s.Timeout.Milliseconds()))
		}
		e.setDescription(s)
	})
	return e.lastSet
}

// setDescription writes the set's size and the lengths of its fields, by which the kernel chooses a data structure.
func (e *encoder) setDescription(s Set) {
	defer e.Close(e.Nest(unix.NFTA_SET_DESC))
	if s.Size != 0 {
		e.Put32(unix.NFTA_SET_DESC_SIZE, uint32(s.Size))
	}
	if s.flags()&nftables.NFT_SET_CONCAT == 0 {
		return
	}
	defer e.Close(e.Nest(nftables.NFTA_SET_DESC_CONCAT))
	for _, t := range s.Key {
		at := e.Nest(unix.NFTA_LIST_ELEM)
		e.Put32(setFieldLen, t.nft.Bytes)
		e.Close(at)
	}
}

// DeleteSet deletes a set to which no rule refers.
func (tx *Transaction) DeleteSet(t Table, name string) {
	tx.add(t, "delete set "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_DELSET, 0, func() { e.PutText(unix.NFTA_SET_NAME, name) })
	})
}

// FlushSet deletes all elements of a set.
func (tx *Transaction) FlushSet(t Table, name string) {
	tx.add(t, "flush set "+name, func(e *encoder) {
		e.message(unix.NFT_MSG_DELSETELEM, 0, func() { e.PutText(unix.NFTA_SET_ELEM_LIST_SET, name) })
	})
}

// Element is an element of a set. Keys and values are raw bytes.
type Element struct {
	Key string
	// KeyEnd is the last key of a range in a set of several fields. In a set of one field, a range is two elements instead. The
	// second has IntervalEnd set, and its Key is the first key after the range.
	KeyEnd      string
	IntervalEnd bool
	// Data is a map's value, the name of its chain, or the name of its counter.
	Data      string
	Timeout   time.Duration
	ExpiresIn time.Duration // the rest of the timeout, in an element that was read
	Comment   string
}

// AddElements adds elements to a set.
func (tx *Transaction) AddElements(t Table, s Set, list ...Element) {
	if w := tx.tableSpecs[t]; w != nil {
		w.Elements[s.Name] = append(w.Elements[s.Name], list...)
	}
	if len(list) > 0 {
		tx.add(t, "add elements to set "+s.Name, func(e *encoder) { e.elements(unix.NFT_MSG_NEWSETELEM, s, list) })
	}
}

// DeleteElements deletes the elements that have these keys. It fails with ENOENT if one is missing.
func (tx *Transaction) DeleteElements(t Table, s Set, list ...Element) {
	if len(list) > 0 {
		tx.add(t, "delete elements of set "+s.Name, func(e *encoder) { e.elements(unix.NFT_MSG_DELSETELEM, s, list) })
	}
}

// elementsPerMessage keeps a list of the largest elements within the 64 KiB of an attribute.
const elementsPerMessage = 128

func (e *encoder) elements(kind uint16, s Set, all []Element) {
	for list := range slices.Chunk(all, elementsPerMessage) {
		e.message(kind, 0, func() {
			e.PutText(unix.NFTA_SET_ELEM_LIST_SET, s.Name)
			if s.anonymous {
				e.Put32(unix.NFTA_SET_ELEM_LIST_SET_ID, s.id)
			}
			defer e.Close(e.Nest(unix.NFTA_SET_ELEM_LIST_ELEMENTS))
			for _, el := range list {
				at := e.Nest(unix.NFTA_LIST_ELEM)
				e.key(s, el)
				if kind == unix.NFT_MSG_NEWSETELEM && !el.IntervalEnd {
					e.data(s, el)
				}
				e.Close(at)
			}
		})
	}
}

func (e *encoder) key(s Set, el Element) {
	e.value(unix.NFTA_SET_ELEM_KEY, el.Key)
	if s.Interval && len(s.Key) > 1 {
		e.value(nftables.NFTA_SET_ELEM_KEY_END, el.KeyEnd)
	}
	if el.IntervalEnd {
		e.Put32(unix.NFTA_SET_ELEM_FLAGS, unix.NFT_SET_ELEM_INTERVAL_END)
	}
}

func (e *encoder) data(s Set, el Element) {
	switch {
	case s.Chains:
		code := int32(unix.NFT_GOTO)
		data, verdict := e.Nest(unix.NFTA_SET_ELEM_DATA), e.Nest(unix.NFTA_DATA_VERDICT)
		e.Put32(unix.NFTA_VERDICT_CODE, uint32(code))
		e.PutText(unix.NFTA_VERDICT_CHAIN, el.Data)
		e.Close(verdict)
		e.Close(data)
	case s.Counters:
		e.PutText(elemObjRef, el.Data)
	case len(s.Value) > 0:
		e.value(unix.NFTA_SET_ELEM_DATA, el.Data)
	}
	if el.Timeout != 0 {
		e.Put64(unix.NFTA_SET_ELEM_TIMEOUT, uint64(el.Timeout.Milliseconds()))
	}
	if el.Comment != "" {
		e.Put(unix.NFTA_SET_ELEM_USERDATA, userdata.AppendString(nil, userdata.NFTNL_UDATA_SET_ELEM_COMMENT, el.Comment)...)
	}
}

func (e *encoder) value(kind uint16, raw string) {
	at := e.Nest(kind)
	e.PutRaw(unix.NFTA_DATA_VALUE, raw)
	e.Close(at)
}
