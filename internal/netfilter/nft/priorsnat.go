package nft

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// EarlierSNATChains returns the names of other software's chains that can SNAT a connection before Sallyport's chain does. The
// first chain that sets a connection's source wins.
func EarlierSNATChains() ([]string, error) {
	// foreignChains calls the last function for each chain of other software, and lists the chain unless the result is "". Its
	// first two arguments define hasRules: whether the chain itself, not its table, has any rule at all.
	itself := func(p chainID) chainID { return p }
	anything := func(string) bool { return true }
	return foreignChains(itself, anything, func(c chainShape, hasRules bool) string {
		if !hasRules || c.kind != "nat" || c.hook != unix.NF_INET_POST_ROUTING || c.priority > hooks[netfilter.PostroutingNAT].priority {
			return ""
		}
		return fmt.Sprintf("priority %d", c.priority)
	})
}
