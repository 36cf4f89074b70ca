package ctmark

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

func TestACTMarkCountsOnlyWhereTheAgentCanHaveSetIt(t *testing.T) {
	addr := netip.MustParseAddr
	pod, callee, container, node, partner := addr("10.244.1.10"), addr("10.244.1.11"), addr("10.88.0.2"), addr("192.0.2.1"), addr("203.0.113.5")
	const vip, foreign = 0x800, 0x1000
	marks := Marks{Layout: tunnel.Marks{Mask: 0x1f00}}
	marks.marked.Store(&steer.Marked{Values: []uint32{vip}, Senders: []netip.Addr{pod}, Callees: []netip.Addr{callee}})
	entry := func(from, as, to netip.Addr, mark, status uint32) *conntrack.Entry {
		return &conntrack.Entry{Original: conntrack.Tuple{Src: from, Dst: to}, Reply: conntrack.Tuple{Src: to, Dst: as}, Mark: mark, Status: status}
	}
	for name, c := range map[string]struct {
		*conntrack.Entry
		of, intact uint32
	}{
		"steered":                  {entry(pod, pod, partner, vip|1, 0), vip, vip},
		"steered, and overwritten": {entry(pod, pod, partner, foreign, 0), foreign, 0},
		"a leak":                   {entry(pod, node, partner, foreign, 0), 0, 0},
		"an unselected pod":        {entry(callee, callee, partner, vip, 0), 0, 0},
		"the host":                 {entry(node, node, partner, vip, 0), 0, 0},
		"a callback":               {entry(partner, partner, callee, vip, 0), vip, vip},
		"a published port":         {entry(partner, partner, pod, vip, conntrack.DstNAT), 0, 0},
		"to a container":           {entry(partner, partner, container, vip, 0), 0, 0},
	} {
		if of, intact := marks.Of(c.Entry), marks.KnownMark(c.Entry); of != c.of || intact != c.intact {
			t.Errorf("%s: the mark is %#x, and %#x if intact; want %#x and %#x", name, of, intact, c.of, c.intact)
		}
	}
	marks.Forget(func(netip.Addr) bool { return true }, cluster.Owners{}, cluster.Plan{})
	if m := marks.Get(); m.IsSender(pod) || m.IsCallee(callee) {
		t.Errorf("the next pods with these addresses inherit %+v", m)
	}
}
