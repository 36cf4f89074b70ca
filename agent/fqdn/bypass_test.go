package fqdn

import (
	"log/slog"
	"net/netip"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/dnscache/store"
	"github.com/sallyport/sallyport/host/status"
)

func TestOnlyAnUnsteeredConnectionHintsAtADNSBypass(t *testing.T) {
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: netip.MustParseAddr("10.244.1.10"), Dst: netip.MustParseAddr("198.51.100.1"), DstPort: 443}
	b := &dnsBypass{markOf: func(e *conntrack.Entry) uint32 { return e.Mark }}
	b.setPods(cluster.Snapshot{}, []netip.Addr{o.Src})
	for _, mark := range []uint32{1, 0} {
		if b.observe(&conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: mark}); b.rescanDue != (mark == 0) {
			t.Errorf("after a connection with the mark %#x, a scan is due: %t", mark, b.rescanDue)
		}
	}
}

func TestADNSBypassIsAProblemUntilAResponseIsSeen(t *testing.T) {
	s := New(Config{Node: "n1", Unsteered: func() []cluster.Problem { return nil }, Store: store.Config{File: filepath.Join(t.TempDir(), "names"), Log: slog.New(slog.DiscardHandler)}})
	s.bypass.suspectPod = netip.MustParseAddr("10.244.1.10")
	s.bypass.setPods(cluster.Snapshot{}, []netip.Addr{s.bypass.suspectPod})
	var status status.Status
	if s.Describe(&status, cluster.Plan{}); len(status.Problems) != 1 || status.Problems[0].Effect != cluster.Bypass {
		t.Errorf("the problems are %v", status.Problems)
	}
	if found := s.bypass.problems("n1", true); len(found) > 0 {
		t.Errorf("after a response: %v", found)
	}
}
