package nft

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// What another program does to packets of either family is named.
func TestChainsOfOthersOfEveryFamily(t *testing.T) {
	for _, family := range []string{"ip", "ip6", "inet"} {
		t.Run(family, func(t *testing.T) {
			netns.Test(t)
			script := fmt.Sprintf(`table %[1]s theirs {
	chain guard { type filter hook forward priority 0; policy drop; meta mark set 0x1; }
}`, family)
			load := exec.Command("nft", "-f", "-") // not netns.Run: the test's own thread is in the namespace
			load.Stdin = strings.NewReader(script)
			if out, err := load.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			table := "nftables table " + family + " theirs, chain "
			if found, err := DroppingChains(netfilter.ForwardFilter); err != nil || len(found) != 1 || found[0] != table+"guard, policy drop" {
				t.Errorf("droppers: %q, %v", found, err)
			}
			if found, err := ForeignWrites(0); err != nil || len(found) != 1 || found[0].Where != table+"guard" {
				t.Errorf("writers of marks: %+v, %v", found, err)
			}
		})
	}
}
