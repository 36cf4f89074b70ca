package nft

import (
	"iter"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink"
)

// attributes are netlink attributes by their type.
type attributes map[uint16]string

// attributesOf decodes attributes as far as they are well formed.
func attributesOf(raw string) attributes {
	all := attributes{}
	_ = netlink.Attributes(raw, func(kind uint16, value string) error {
		all[kind] = value
		return nil
	})
	return all
}

// expressionsOf yields the name and the attributes of each expression of a rule that the kernel has listed.
func expressionsOf(rule string) iter.Seq2[string, attributes] {
	return func(yield func(string, attributes) bool) {
		more := true
		_ = netlink.Attributes(rule, func(_ uint16, element string) error {
			if more {
				e := attributesOf(element)
				more = yield(wire.Text(e[unix.NFTA_EXPR_NAME]), attributesOf(e[unix.NFTA_EXPR_DATA]))
			}
			return nil
		})
	}
}
