package holder

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/vip"
)

func labelled(j int, group string) cluster.Node {
	n := cluster.Node{Name: fmt.Sprint("n", j), Addrs: []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(j)})}}
	if group != "" {
		n.Labels = map[string]string{"egress": group}
	}
	return n
}

func TestALostLabelExcludesAHolderOnlyOnceItHasASuccessor(t *testing.T) {
	byLabel := vip.VIP{Addr: netip.MustParseAddr("192.0.2.10"), Nodes: cluster.NodeTerms{"egress=pci"}}
	byName := vip.VIP{Addr: netip.MustParseAddr("192.0.2.11"), Nodes: cluster.NodeTerms{"n4"}}
	x := newExclusions([]vip.VIP{byLabel, byName}, "n4")
	if !x.excludes(byLabel) || x.excludes(byName) || x.excludes(vip.VIP{}) {
		t.Fatal("before the first view, only a label must exclude the gateway")
	}
	for _, step := range []struct {
		name     string
		nodes    []cluster.Node
		holder   string
		excluded bool
	}{
		{"with its label", []cluster.Node{labelled(4, "pci")}, "", false},
		{"a view without its Node", []cluster.Node{labelled(5, "")}, "other", false},
		{"a standby without the label", []cluster.Node{labelled(4, "shared")}, "other", true},
		{"the holder fails", nil, "", true},
		{"the label returns", []cluster.Node{labelled(4, "pci")}, "self", false},
		{"a holder without the label", []cluster.Node{labelled(4, "")}, "self", false},
		{"its lease lapses", nil, "", false},
		{"it has a successor", nil, "other", true},
	} {
		before := x.excludes(byLabel)
		changed := x.update(step.nodes, "self", func(netip.Addr) string { return step.holder })
		if x.excludes(byLabel) != step.excluded || (len(changed) == 1) != (before != step.excluded) {
			t.Errorf("%s: excluded is %t, and the changed VIPs are %v", step.name, x.excludes(byLabel), changed)
		}
	}
}

func TestTheRosterKnowsWhereEachGatewayIs(t *testing.T) {
	nodes := []cluster.Node{labelled(1, "shared"), labelled(2, "pci"), labelled(3, "pci"), labelled(4, "pci"), labelled(5, "pci"), labelled(6, "old")}
	now := time.Now()
	at := func(j int) netip.AddrPort { return netip.AddrPortFrom(labelled(j, "").Addrs[0], 7964) }
	all := newRoster([]gossip.Member{
		{Name: "gw-0", Self: true, LastHeard: now},
		{Name: "gw-1", Addr: at(6), LastHeard: now.Add(-time.Minute)}, // its pod has moved to n2
		{Name: "gw-1", Addr: at(2), LastHeard: now},
		{Name: "gw-2", Addr: at(3), LastHeard: now},
		{Addr: at(4)}, // it has been down since this gateway's start
		{Name: "host", Addr: at(9), LastHeard: now},
	}, nodes[0], nodes, []string{"n3"})

	v := vip.VIP{Nodes: cluster.NodeTerms{"egress=pci", "host"}, Prefer: cluster.NodeTerms{"n1", "n2"}}
	if got, want := all.describe(v).String(), "only on egress=pci or host (host, n2, n4), prefers n1 or n2 (n2)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	for terms, want := range map[string]string{
		"egress=pci":            "<nil>",
		"egress=pci egress=new": "<nil>",
		"n1":                    "<nil>",
		"egress=pic":            "matches egress=pic:",
		"egress=old":            "matches egress=old:",
		"n3":                    "matches n3:",
		"n1 n22":                "only the gateway on n1 matches n1 or n22:",
		"egress=shared":         "only the gateway on n1",
	} {
		if got := fmt.Sprint(all.checkSelector(strings.Fields(terms))); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", terms, got, want)
		}
	}
}
