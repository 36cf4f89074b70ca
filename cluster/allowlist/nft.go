package allowlist

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

func sortAddrs(all []netip.Addr) { slices.SortFunc(all, netip.Addr.Compare) }

// nft implements ReplaceScript for an nftables set, in which a firewall outside the cluster has the addresses that it allows.
// It returns a script for `nft -f` that replaces the set's elements by want, in one transaction. Unless exists is true, the
// script first creates the table and the set.
func (s Set) nft(exists bool, want []Address) string {
	var b strings.Builder
	setSpec := fmt.Sprintf("%s %s %s", s.Family, s.Table, s.KernelName())
	if !exists {
		fmt.Fprintf(&b, "add table %s %s\n", s.Family, s.Table)
		fmt.Fprintf(&b, "add set %s { type %s; comment %q; }\n", setSpec, s.kernelType(), OwnerComment)
	}
	fmt.Fprintf(&b, "flush set %s\n", setSpec)
	for some := range slices.Chunk(want, 256) {
		fmt.Fprintf(&b, "add element %s {", setSpec)
		for i, a := range some {
			if i > 0 {
				b.WriteByte(',')
			}
			fmt.Fprintf(&b, " %s comment %q", a.Addr, s.Comment(a))
		}
		b.WriteString(" }\n")
	}
	return b.String()
}
