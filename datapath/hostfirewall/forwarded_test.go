package hostfirewall

import (
	"slices"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A gateway of 0.7.0 looks for this counter in the agent's table. Without it, that gateway adds chains to sally_wall.
func TestATableThatSteersNothingHasTheCounters(t *testing.T) {
	var table nf.Table
	CountTunnelled(&table, tunnel.DefaultConfig(), false, "")
	if !slices.Contains(table.Counters, "forwarded_1_before") {
		t.Errorf("the counters are %v", table.Counters)
	}
}
