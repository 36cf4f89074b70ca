package holder

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

// A gateway that stops hands all its VIPs over at once, so none of them has arrived when the next successor is chosen.
func TestSimultaneousHandoversGoToDifferentSuccessors(t *testing.T) {
	machine, err := election.New(election.Config{ID: "a", Incarnation: 1, Replicas: 3, Timing: election.Profiles["default"]}, 0)
	if err != nil {
		t.Fatal(err)
	}
	var pool []netip.Addr
	for a := one.Addr; len(pool) < 4; a = a.Next() {
		pool = append(pool, a)
	}
	view := func() (cluster.Plan, cluster.Snapshot) {
		return cluster.Plan{Routes: []cluster.PlannedRoute{{VIPs: pool}}}, cluster.Snapshot{}
	}
	r := &Owner{electionLoop: &electionLoop{machine: machine}, cfg: Config{View: view}}
	given := map[string]int{}
	for _, addr := range pool {
		r.handovers.begin(addr)
		given[r.chooseSuccessor(addr, []string{"b", "c"})]++
	}
	if given["b"] != given["c"] {
		t.Errorf("VIPs by heir: %v", given)
	}
}
