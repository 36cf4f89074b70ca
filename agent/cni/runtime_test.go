package cni

import (
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestAPodThatStartsWithoutThePluginIsReported(t *testing.T) {
	c := host(t)
	c.Node = "n1"
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		g.Open()
		pass(time.Hour)
		web := cluster.Pod{Name: "web", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.7")}, Created: time.Now()}
		if got := g.RuntimeProblems([]cluster.Pod{web}); len(got) != 1 || got[0].Code != cluster.CNIBypassed.Code {
			t.Errorf("the problems are %v", got)
		}
		for what, change := range map[string]func(*cluster.Pod){
			"older than the plugin": func(p *cluster.Pod) { p.Created = p.Created.Add(-time.Hour) },
			"pending":               func(p *cluster.Pod) { p.Addrs = nil },
			"with hostNetwork":      func(p *cluster.Pod) { p.HostNetwork = true },
			"of another node":       func(p *cluster.Pod) { p.Node = "n2" },
			"of a static pod":       func(p *cluster.Pod) { p.Name = "web-n1" },
		} {
			pod := web
			change(&pod)
			if got := g.RuntimeProblems([]cluster.Pod{pod}); len(got) > 0 {
				t.Errorf("a pod %s gives %v", what, got)
			}
		}

		records, byALateClock := g.conf.CacheDir()+"/results", time.Now().Add(-30*time.Second)
		write(t, records+"/cluster-c1-eth0", "")
		if err := os.Chtimes(records, byALateClock, byALateClock); err != nil {
			t.Fatal(err)
		}
		if got := g.RuntimeProblems([]cluster.Pod{web}); len(got) > 0 {
			t.Errorf("after a call of the plugin, the problems are %v", got)
		}
	})
}
