package podlinks

import (
	"slices"
	"testing"
)

// The CNI plugin lets an unselected pod start if the agent is slow, so its bridge must be checked before it has a port.
func TestABridgeHasOnlyPodsUntilItGetsAnUplink(t *testing.T) {
	const bridge, pod, uplink = 3, 4, 5
	tables := newTables()
	for _, step := range []struct {
		index, master int
		kind          string
		want          []int
	}{
		{bridge, 0, "bridge", []int{bridge}},
		{pod, bridge, "veth", []int{bridge, pod}},
		{uplink, bridge, "device", nil},
	} {
		tables.addInterface(step.index, step.kind, step.master)
		if got := tables.wiring(nil).PodInterfaces; !slices.Equal(got, step.want) {
			t.Errorf("after a new %s, the pods' interfaces are %v, want %v", step.kind, got, step.want)
		}
	}
}
