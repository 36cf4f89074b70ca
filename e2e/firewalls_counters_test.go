package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/netfilter/hostfirewall"
	"github.com/sallyport/sallyport/released"
)

// Release 0.5.0 counts forwarded packets in the table that a node's two programs share.
func TestEachMixtureOfReleasesHasOnlyItsOwnCounters(t *testing.T) {
	inAreaImpaired(t)
	old := released.Program(t, "0.5.0")
	w := startFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	isOld := map[lab.Role]bool{}
	for _, role := range []lab.Role{lab.Agent, lab.Gateway, lab.Agent, lab.Gateway, lab.Gateway, lab.Agent, lab.Gateway, lab.Agent} {
		isOld[role] = !isOld[role]
		w.exchange(role, 1, map[bool]string{true: old, false: binary}[isOld[role]])
		w.seenEventually(selected(1), partner, theVIP)
		w.await(func() error {
			for _, family := range []string{"ip", "ip6"} {
				rules, err := w.Exec("n1", "nft", "list ruleset", family)
				w.must(err)
				for name, want := range map[string]bool{
					"forward-before":             isOld[lab.Agent] || isOld[lab.Gateway],
					"before-firewall":            isOld[lab.Gateway],
					hostfirewall.ForwardedBefore: !isOld[lab.Agent] || !isOld[lab.Gateway],
				} {
					if strings.Contains(rules, name) != want {
						return fmt.Errorf("with the old programs %v, family %s has %s: %t", isOld, family, name, !want)
					}
				}
			}
			if problems := slices.Concat(w.status(lab.Agent, 1).Problems, w.status(lab.Gateway, 1).Problems); len(problems) > 0 {
				return fmt.Errorf("with the old programs %v, the problems are %v", isOld, problems)
			}
			return nil
		})
	}
	w.noLeak()
}
