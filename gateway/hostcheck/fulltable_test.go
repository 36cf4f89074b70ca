package hostcheck

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/doctor"
)

func TestAFullTableImpairsOnlyAfterADrop(t *testing.T) {
	var table fullTable
	for _, step := range []struct {
		name     string
		percent  int
		drops    uint32
		impaired bool
	}{
		{"drops from before the start", 99, 7, false},
		{"a drop while there is room", 50, 8, false},
		{"just below the limit", 99, 8, false},
		{"a drop", 100, 9, true},
		{"the VIP has left, and the table stays full", 97, 9, true},
		{"room", 90, 9, false},
		{"full and dropping within one reading", 100, 10, true},
	} {
		table.drops = func() (uint32, error) { return step.drops, nil }
		problems := table.ignoreUnlessDropping(doctor.Obstacles(doctor.Host{Kernel: doctor.Kernel{ConntrackCount: step.percent, ConntrackMax: 100}}))
		reported := len(problems) == 1
		if reported != (step.percent >= 95) || (reported && problems[0].Harm.Fault == cluster.Conntrack) != step.impaired {
			t.Errorf("%s: the problems are %#v", step.name, problems)
		}
	}
}
