package snat

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// On a node, the chains would drop the replies to its own pods.
func TestOnlyAnOutsideGatewayGuardsItsTunnel(t *testing.T) {
	nodes := []cluster.Node{{Name: "n1"}, {Name: "gw1", Outside: true}}
	for node, want := range map[string]int{"n1": 0, "gw1": 2} {
		if got := len(OutsideChains(Config{Nodes: nodes, Node: node}, inet.IPv4)); got != want {
			t.Errorf("%s has %d further chains, want %d", node, got, want)
		}
	}
}
