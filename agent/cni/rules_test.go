package cni

import (
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

func TestWithoutTheAgentAPodStartsOnlyAtAnAddressThatIsHeld(t *testing.T) {
	at := func(addr string) []netip.Addr { return []netip.Addr{netip.MustParseAddr(addr)} }
	shop := map[string]string{"team": "shop"}
	view := cluster.Snapshot{
		Routes: []cluster.Route{{
			Name: "pay", VIPs: at("192.0.2.10"), NamespaceSelector: cluster.Selector{MatchLabels: shop}, PodSelector: &cluster.Selector{},
			Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
		}},
		Namespaces: []cluster.Namespace{{Name: "shop", Labels: shop}, {Name: "other"}},
		Pods: []cluster.Pod{
			{Namespace: "shop", Name: "selected", UID: "selected", Addrs: at("10.244.1.1")},
			{Namespace: "other", Name: "unselected", UID: "unselected", Addrs: at("10.244.1.2")},
			{Namespace: "other", Name: "ended", UID: "ended", Addrs: at("10.244.1.3"), Ended: true},
		},
	}
	c := host(t)
	link := PluginConf{MarkerFile: string(markerFileIn(c.RunDir)), View: filepath.Join(t.TempDir(), "agent-view.json")}
	g := New(c, slog.Default())
	plan, _ := cluster.Build(view, nil)
	found := cluster.OutlierAddrs{Subnets: []netip.Prefix{netip.MustParsePrefix("10.88.0.0/24")}, Unknown: at("10.99.0.1")}
	g.Publish(NewRules(plan, view.Pods, []netip.Prefix{netip.MustParsePrefix("10.244.1.0/24")}, found))
	for _, err := range []error{savedview.Save(link.View, view), g.Open(true)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		name, namespace, uid, addr string
		starts                     bool
	}{
		{"a fresh address", "shop", "new", "10.244.1.9", true},
		{"an ended pod's address", "shop", "new", "10.244.1.3", true},
		{"its own address", "shop", "selected", "10.244.1.1", true},
		{"an unselected pod's address", "shop", "new", "10.244.1.2", false},
		{"the same for a pod that no route can select", "other", "new", "10.244.1.2", true},
		{"a selected pod's address", "other", "new", "10.244.1.1", false},
		{"outside the pod CIDRs", "shop", "new", "10.99.0.2", false},
		{"the same for a pod that no route can select", "other", "new", "10.99.0.2", true},
		{"an address that the agent has heard of", "shop", "new", "10.99.0.1", true},
		{"the subnet of the pods' bridge", "shop", "new", "10.88.0.9", true},
		{"a family without a route", "shop", "new", "2001:db8::9", true},
	} {
		if err := link.CheckAddrs(StartingPod{c.namespace, c.uid, c.uid}, at(c.addr)); (err == nil) != c.starts {
			t.Errorf("%s: the error is %v", c.name, err)
		}
	}
	if got := New(c, slog.Default()).Published().Subnets; len(got) != 1 {
		t.Errorf("the next agent inherits %v", got)
	}
	err := Remove(c.ConfDir, c.BinDir, c.RunDir)
	if left, _ := os.ReadDir(c.RunDir); err != nil || len(left) > 0 {
		t.Errorf("the removal leaves %v: %v", left, err)
	}
}
