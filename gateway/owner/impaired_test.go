package owner

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

func TestAnImpairedHeirIsTheLastResort(t *testing.T) {
	type answers = map[string]election.Health
	sick := election.Health{Faults: cluster.Routing}
	for _, test := range []struct {
		name     string
		leaving  bool
		own      cluster.Faults
		accepted answers
		waited   time.Duration
		chosen   bool
	}{
		{"a healthy heir", false, 0, answers{"b": {Recovering: true}}, 0, true},
		{"the holder is healthy", false, 0, answers{"b": sick, "c": sick}, 9 * time.Second, false},
		{"another standby is healthy", false, cluster.Routing, answers{"b": sick, "c": {}}, 9 * time.Second, false},
		{"all share the fault", false, cluster.Routing, answers{"b": sick, "c": sick}, 0, true},
		{"a shutdown with only impaired standbys", true, 0, answers{"b": sick, "c": sick}, 0, true},
		{"a healthy standby may still answer", true, 0, answers{"b": sick}, offerEvery, false},
		{"the other standby does not answer", true, 0, answers{"b": sick}, time.Second, true},
		{"a healthy standby is catching up", true, 0, answers{"b": sick, "c": {}}, time.Second, false},
		{"a healthy standby never catches up", true, 0, answers{"b": sick, "c": {}}, 6 * time.Second, true},
	} {
		why := wish{leaving: test.leaving}.tooImpaired("b", test.accepted, test.own, 3, test.waited, 10*time.Second)
		if (why == "") != test.chosen {
			t.Errorf("%s: chosen is %t: %s", test.name, why == "", why)
		}
	}
}
