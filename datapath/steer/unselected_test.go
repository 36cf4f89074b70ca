package steer

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

func TestNotesOfCallersStayOutOfTheLastResorts(t *testing.T) {
	p, pod := plan(), netip.MustParseAddr("10.244.1.12")
	p.Routes[1].Exclusive = true
	cfg := tunnel.Config{Device: "sally0", Marks: tunnel.Marks{Mask: 0xff}}
	table := Table(cfg, false, p, cluster.UnknownPodRanges{Known: []netip.Addr{pod}}, nil, Marked{})
	RecordUnselected(&table, cluster.Plan{Routes: p.Routes, Pods: []cluster.PlannedPod{{Addr: pod, Routes: []int{0, 1}}}})
	for _, made := range []nf.Table{table, Fallback(table, cfg.Device), Guard(table, cfg)} {
		if notes := strings.Contains(made.Listing(), "callers-of"); made.Validate() != nil || notes != (made.Name == TableName) {
			t.Errorf("%v:\n%s", made.Validate(), made.Listing())
		}
	}
}
