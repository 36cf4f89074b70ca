package nft

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// EarlierSNATChains returns the names of other software's chains that can SNAT a connection before Sallyport's chain does. The
// first chain that sets a connection's source wins.
func EarlierSNATChains() ([]string, error) {
	// With the arguments itself and anything, hasRules means that the chain itself has at least one rule, of any kind.
	// foreignChains leaves out Sallyport's own chains, and those for which the callback returns "". Any other result is
	// the callback's description of the chain.
	itself := func(p chainID) chainID { return p }
	anything := func(string) bool { return true }
	return foreignChains(itself, anything, func(c chainShape, hasRules bool) string {
		if !hasRules || c.kind != "nat" || c.hook != unix.NF_INET_POST_ROUTING || c.priority > hooks[netfilter.PostroutingNAT].priority {
			return ""
		}
		return fmt.Sprintf("priority %d", c.priority)
	})
}
