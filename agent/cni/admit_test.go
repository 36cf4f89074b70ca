package cni

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

// everything is a view with a route that fails closed for namespaces of team shop, and one pod that is
// selected and one that is not, in the namespace that may.
func everything() cluster.Snapshot {
	pod := func(name, routes, addr string) cluster.Pod {
		return cluster.Pod{Namespace: "shop", Name: name, UID: "u-" + name, Annotation: routes, Annotated: routes != "", Node: "n1", Addrs: []netip.Addr{netip.MustParseAddr(addr)}}
	}
	return cluster.Snapshot{
		Routes: []cluster.Route{{
			Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, NamespaceSelector: cluster.Selector{MatchLabels: map[string]string{"team": "shop"}},
			Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
		}},
		Namespaces: []cluster.Namespace{{Name: "shop", Labels: map[string]string{"team": "shop"}}, {Name: "kube-system"}},
		Nodes:      []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
		Pods:       []cluster.Pod{pod("paying", "payments", "10.244.1.2"), pod("browsing", "", "10.244.1.3")},
	}
}

func TestWhoHasToWaitForAnAgentThatDoesNotCome(t *testing.T) {
	everybody, nobody := everything(), everything()
	everybody.Routes[0].NamespaceSelector = cluster.Selector{}
	nobody.Routes[0].FailOpen = true
	forbidden, typo := everything(), everything()
	forbidden.Routes[0].NamespaceSelector.MatchLabels = map[string]string{"team": "bank"}
	typo.Namespaces[1] = cluster.Namespace{Name: "kube-system", Annotated: true, Annotation: "paymnets"}
	for _, c := range []struct {
		name string
		view cluster.Snapshot
		pod  StartingPod
		want bool
	}{
		{"a namespace that no route admits", everything(), StartingPod{"kube-system", "dns", "u1"}, false},
		{"a namespace that is newer than the view", everything(), StartingPod{"new", "a", "u1"}, true},
		{"a new pod where one may be selected", everything(), StartingPod{"shop", "a", "u1"}, true},
		{"a pod that was selected", everything(), StartingPod{"shop", "paying", "u-paying"}, true},
		{"a pod that was not", everything(), StartingPod{"shop", "browsing", "u-browsing"}, false},
		{"another pod of its name", everything(), StartingPod{"shop", "browsing", "u2"}, true},
		{"a runtime that gives no UID", everything(), StartingPod{"shop", "browsing", ""}, true},
		{"a route for every namespace", everybody, StartingPod{"kube-system", "dns", "u1"}, true},
		{"a route that fails open", nobody, StartingPod{"shop", "paying", "u-paying"}, false},
		{"a pod that was blocked", forbidden, StartingPod{"shop", "paying", "u-paying"}, true},
		{"its neighbour", forbidden, StartingPod{"shop", "browsing", "u-browsing"}, false},
		{"a new pod of a namespace with a wrong annotation", typo, StartingPod{"kube-system", "dns", "u1"}, true},
		{"no route", cluster.Snapshot{}, StartingPod{"shop", "a", "u1"}, false},
	} {
		if got := mayHaveFailClosedRoute(c.view, c.pod); got != c.want {
			t.Errorf("%s: waits is %t", c.name, got)
		}
	}
}

func TestAdmit(t *testing.T) {
	dir := t.TempDir()
	view := filepath.Join(dir, "agent-view.json")
	if err := savedview.Save(view, everything()); err != nil {
		t.Fatal(err)
	}
	free := StartingPod{"kube-system", "dns", "u1"}
	for _, c := range []struct {
		name, patience, view string
		pod                  StartingPod
		admitted             bool
	}{
		{"soon after the boot", "8760h", view, free, false},
		{"later", "0s", view, free, true},
		{"later, one that may be selected", "0s", view, StartingPod{"shop", "a", "u"}, false},
		{"later, with no view saved", "0s", view + "-not", free, false},
		{"a configuration of an older agent", "", "", free, false},
	} {
		err := PluginConf{MarkerFile: filepath.Join(dir, "none"), Wait: "0s", AgentTimeout: c.patience, View: c.view}.Admit(c.pod)
		if (err == nil) != c.admitted {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

// Its network is of the list that the runtime had when it began.
func TestWhoWaitedComesAgainWhenTheNetworkIsAnother(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	before, _ := pluginConfIn([]byte(read(t, filepath.Join(c.ConfDir, File))))
	if err := before.checkCopyIsCurrent(); err != nil {
		t.Errorf("the same list: %v", err)
	}
	source := filepath.Join(c.ConfDir, before.Source)
	for name, change := range map[string]func(){
		"another list": func() { write(t, source, strings.Replace(theirs, "portmap", "firewall", 1)) },
		"a list before it": func() {
			write(t, filepath.Join(c.ConfDir, "05-other.conflist"), strings.Replace(theirs, "bridge", "ptp", 1))
		},
		"a list that is gone":       func() { os.Remove(source) },
		"one that is no list":       func() { write(t, filepath.Join(c.ConfDir, "05-other.conf"), "{}") },
		"a list that is half there": func() { write(t, source, theirs[:50]) },
	} {
		change()
		if before.checkCopyIsCurrent() == nil {
			t.Errorf("%s is taken for the same", name)
		}
		os.Remove(filepath.Join(c.ConfDir, "05-other.conflist"))
		os.Remove(filepath.Join(c.ConfDir, "05-other.conf"))
		write(t, source, theirs)
	}
	// A route that fails closed was the last: nobody waits any more.
	if err := os.Remove(before.File); err != nil {
		t.Fatal(err)
	}
	if err := before.checkCopyIsCurrent(); err != nil {
		t.Errorf("without ours: %v", err)
	}
}

// Nor does a pod that has nothing to wait for get the network of before the boot.
func TestAPodThatNothingSteersGetsNoNetworkOfBefore(t *testing.T) {
	c := host(t)
	c.View = filepath.Join(t.TempDir(), "agent-view.json")
	if err := savedview.Save(c.View, everything()); err != nil {
		t.Fatal(err)
	}
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	if err := os.Remove(string(markerFileIn(c.RunDir))); err != nil {
		t.Fatal(err)
	}
	l, _ := pluginConfIn([]byte(read(t, filepath.Join(c.ConfDir, File))))
	l.Wait, l.AgentTimeout = "0s", "0s"
	free := StartingPod{"kube-system", "dns", "u1"}
	if err := l.Admit(free); err != nil {
		t.Errorf("the same network: %v", err)
	}
	write(t, filepath.Join(c.ConfDir, "05-other.conflist"), strings.Replace(theirs, "bridge", "ptp", 1))
	if err := l.Admit(free); err == nil {
		t.Error("it has the network that the node had before its boot")
	}
}
