package cni

import (
	"errors"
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

func TestThePluginStandsAsideIfContainerdUsesSeveralConfigurations(t *testing.T) {
	for settings, several := range map[string]bool{
		"": false, "max_conf_num = 1": false, "# max_conf_num = 2": false,
		"[cni]\n  max_conf_num = 2": true, "max_conf_num=0": true, "max_conf_num = 10": true,
	} {
		c := host(t)
		file := c.StateDir + "/config.toml"
		write(t, file, settings)
		run(t, c, func(g *Gate, pass func(time.Duration)) {
			g.Open()
			if err := g.conf.CheckRuntime([]string{"crio", "--config", file}); err != nil {
				t.Errorf("%q: for CRI-O, the plugin says %v", settings, err)
			}
			err := g.conf.CheckRuntime([]string{"/usr/bin/containerd", "--log-level", "info", "-c", file, "-a", "socket", ""})
			pass(2 * checkEvery)
			if errors.Is(err, ErrSeveralConfigurations) != several || (runtimeLoads(c) != gated) != several || (len(g.Problems()) > 0) != several {
				t.Errorf("%q: the plugin says %v, a runtime loads %s, and the problems are %v", settings, err, runtimeLoads(c), g.Problems())
			}
		})
		run(t, c, func(g *Gate, _ func(time.Duration)) {
			if g.Open(); runtimeLoads(c) != gated {
				t.Errorf("%q: after a restart of the agent, a runtime loads %s", settings, runtimeLoads(c))
			}
		})
	}
}
