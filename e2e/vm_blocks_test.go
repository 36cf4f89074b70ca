//go:build vm

package e2e

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// A block has rules of its own in SNAT, the fence and the relay. On the link, the holder also answers for its addresses.
func TestVMBlocks(t *testing.T) {
	inSubnet := netip.MustParsePrefix("192.0.2.128/27")
	w := startBlocks(t, lab.Options{Blocks: map[netip.Addr]netip.Prefix{theVIP: inSubnet, theVIP6: lab.TwinRange(inSubnet)}}, 4)
	w.connectTenants()
	w.replicated(2, 3)
	w.content(lab.Gateway, 1)
	w.moveTo(2)
	w.tenantsSurvive()
	w.allInStep()
	w.must(w.gateway(2).Kill())
	w.tenantsSurvive()
	w.noLeak()
}
