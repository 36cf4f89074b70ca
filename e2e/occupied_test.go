package e2e

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Beside the routes' VIPs, the gateways have n2's own addresses as VIPs. `chaos --contained` draws the other kinds of occupied address.
func TestAVIPThatIsAGatewaysOwnAddressLeavesItsHostAlone(t *testing.T) {
	t.Parallel()
	own := []netip.Addr{families[0].node(2), families[1].node(2)}
	w := prepareFor(t, lab.Options{Nodes: 3, GatewayNodes: []int{1, 2, 3}, GatewayArgs: []string{"--vip", own[0].String(), "--vip", own[1].String()}}, families)
	w.accepts(lab.NodeName(2))
	for _, j := range w.Options.GatewayNodes {
		_, errGateway := w.StartGateway(j)
		_, errAgent := w.StartAgent(j)
		w.must(errors.Join(errGateway, errAgent))
	}
	for _, j := range w.Options.GatewayNodes {
		w.await(w.ready(lab.Gateway, j))
		w.await(w.ready(lab.Agent, j))
	}
	for _, from := range []string{lab.Router, lab.NodeName(1), unselected(3)} {
		w.connectsInBothFamilies(from, own[0])
	}
	for _, f := range families {
		w.says(lab.Gateway, 2, f.node(2).String(), "of Node n2")
		w.seenEventually(selected(2), f.partner, f.vip)
		w.seenEventually(unselected(2), f.public, f.node(2))
	}
}
