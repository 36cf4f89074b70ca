//go:build vm

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

// A kernel enforces what it can, and status reports the rest.
func TestVMSources(t *testing.T) {
	w := startPlain(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Masquerade: lab.MasqueradeNft}, families).watchForgeries()
	lacks := w.kernelLacks()
	for _, f := range families {
		w.sees(selected(2), f.partner, f.vip)
		w.drops("a user", lab.Agent, 2, rootonly.Refused, w.tunnels(lab.Sender{Host: "n2", UID: lab.Nobody}, f, selected(2), forgedPort))
		w.drops("a pod as the VIP", lab.Agent, 2, steer.ForgedSource, w.sends(borrowing(unselected(2), f.vip), f.partner, forgedPort, nil))
		if !lacks["NF_TABLES_BRIDGE"] {
			neighbour := borrowing(unselected(2), f.of(w.addrOf(selected(2))))
			w.drops("a pod as its neighbour", lab.Agent, 2, steer.ForgedSource, w.sends(neighbour, f.partner, forgedPort, nil))
		}
	}
	s := w.status(lab.Agent, 2)
	if reported := strings.Contains(fmt.Sprint(s.Notes), "lacks CONFIG_NF_TABLES_BRIDGE"); reported != lacks["NF_TABLES_BRIDGE"] || len(s.Problems) > 0 {
		t.Errorf("the kernel lacks %v, and the agent has the notes %v and the problems %v", lacks, s.Notes, s.Problems)
	}
}
