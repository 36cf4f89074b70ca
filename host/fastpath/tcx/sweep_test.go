package tcx

import (
	"testing"

	"github.com/vishvananda/netlink"
)

// A sweep reads the flows of all pods. The flow that stays shows that there was none.
func TestADeletedPodCausesNoSweep(t *testing.T) {
	p, pod := open(t)
	if err := p.Apply(state(pod)); err != nil {
		t.Fatal(err)
	}
	p.put(t, aFlow, pod, func(*flow) {})
	if err := netlink.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Index: pod}}); err != nil {
		t.Fatal(err)
	}
	s := state(pod)
	clear(s.PodInterfaces)
	if err := p.Apply(s); err != nil {
		t.Fatal(err)
	}
	if err := p.kernel.SallyFlows.Lookup(aFlow, new(flow)); err != nil {
		t.Errorf("the flows were swept: %v", err)
	}
}
