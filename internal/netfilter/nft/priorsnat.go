package nft

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Earlier returns the names of other software's chains that can SNAT a connection before Sallyport's chain does. The
// first chain that sets a connection's source wins.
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
