package nft

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Earlier names other programs' chains that can translate sources before ours does. The first chain to bind a
// connection wins.
func Earlier() ([]string, error) {
	itself := func(p place) place { return p }
	anything := func(string) bool { return true }
	return chainsOfOthers(itself, anything, func(c chainShape, filled bool) string {
		if !filled || c.kind != "nat" || c.hook != unix.NF_INET_POST_ROUTING || c.priority > hooks[netfilter.PostroutingNAT].priority {
			return ""
		}
		return fmt.Sprintf("priority %d", c.priority)
	})
}
