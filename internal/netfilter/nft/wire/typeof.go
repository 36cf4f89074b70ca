package wire

import (
	"slices"

	"github.com/google/nftables/userdata"
)

// The command nft has no type name for raw bytes or for a random number. So it could not load its own listing of a set with
// such a key, unless the set's user data describes the expression that yields the key. nft writes such a description for its
// keyword typeof. This file writes the same.

// Kinds of expressions (enum expr_types), and headers (enum proto_desc_id), as nft stores them.
const (
	payloadExpression = 7
	ctExpression      = 12
	concatExpression  = 13
	numgenExpression  = 23

	rawHeader       = 0
	transportHeader = 11
	ipHeader        = 12
	ip6Header       = 13
)

// typeofData returns the user data that describes an expression to nft. Its attributes are numbered from 0.
func typeofData(kind uint32, attributes ...uint32) string {
	var data []byte
	for i, value := range attributes {
		data = userdata.AppendUint32(data, userdata.Type(i), value)
	}
	return wrapTypeof(kind, data)
}

// wrapTypeof returns the user data of an expression from its kind and its encoded attributes.
func wrapTypeof(kind uint32, data []byte) string {
	return string(userdata.Append(userdata.AppendUint32(nil, 0, kind), 1, data))
}

func (f Field) withTypeof(expression string) Field {
	f.expression = expression
	return f
}

// TypesOf returns the types for a set's key or a map's value, such that nft lists them with typeof. A map must use TypesOf for
// both its key and its value, or for neither.
func TypesOf(fields ...Field) []Type {
	types := make([]Type, len(fields))
	for i, f := range fields {
		types[i] = f.typ
		types[i].expression = f.expression
	}
	return types
}

// appendTypeOf appends the description of the types to a set's user data. kind says whether they are the key's or the value's.
// It appends nothing unless the types are from TypesOf.
func appendTypeOf(udata []byte, kind userdata.Type, types []Type) []byte {
	if len(types) == 0 || slices.ContainsFunc(types, func(t Type) bool { return t.expression == "" }) {
		return udata
	}
	if len(types) == 1 {
		return userdata.Append(udata, kind, []byte(types[0].expression))
	}
	var parts []byte
	for i, t := range types {
		parts = userdata.Append(parts, userdata.Type(i), []byte(t.expression))
	}
	return userdata.Append(udata, kind, []byte(wrapTypeof(concatExpression, parts)))
}
