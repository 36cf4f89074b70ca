package cni

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// multusNode models what Multus and a container runtime do with a node's CNI files.
type multusNode struct {
	t *testing.T
	Config
	plugin string // Multus', or "" if Multus is not installed
	file   string // the configuration that Multus writes
	mtu    int    // of the cluster's network
	agent  *Gate  // nil unless the agent runs
}

func (n *multusNode) conf(name string) string { return filepath.Join(n.ConfDir, name) }

func (n *multusNode) first(skip func(name string) bool) string {
	all := slices.DeleteFunc(strings.Fields(names(n.t, n.ConfDir)), skip)
	return all[0]
}

func (n *multusNode) changeNetwork() {
	n.mtu++
	write(n.t, n.conf("10-cluster.conflist"), fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "mtu": %d}]}`, n.mtu))
}

// stopMultus removes Multus' configuration, as thick Multus does at its exit, and thin Multus may.
func (n *multusNode) stopMultus() {
	if n.plugin != "" {
		n.must(remove(n.conf(n.file)))
	}
}

func (n *multusNode) startMultus() {
	if n.plugin == "" {
		return
	}
	write(n.t, filepath.Join(n.BinDir, n.plugin), "")
	skipped := map[string]string{"multus": "00-multus.conf", "multus-shim": "00-multus"}[n.plugin]
	network := n.first(func(name string) bool { return strings.HasPrefix(name, skipped) })
	text := fmt.Sprintf(`{"type": "multus", "kubeconfig": "kept", "delegates": [%s]}`, read(n.t, n.conf(network)))
	if n.plugin == "multus-shim" {
		text = fmt.Sprintf(`{"cniVersion": "0.3.1", "name": "multus", "type": "multus-shim", "kubeconfig": "kept", "clusterNetwork": "/host/net.d/%s"}`, network)
	}
	if n.file == "00-multus.conflist" {
		text = `{"cniVersion": "1.0.0", "name": "multus", "plugins": [` + text + `]}`
	}
	write(n.t, n.conf(n.file), text)
}

func (n *multusNode) replaceMultus(plugin, file string) {
	n.stopMultus()
	n.plugin = plugin
	n.file = file
	n.startMultus()
}

func (n *multusNode) startAgent() {
	n.agent = New(n.Config, slog.New(slog.DiscardHandler))
	n.must(n.agent.Open(true))
}

func (n *multusNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// calls returns the plugins that a configuration runs, in their order. Those that Multus runs begin with ">".
func (n *multusNode) calls(text string) (plugins []string) {
	var c struct {
		Type, ClusterNetwork, Kubeconfig string
		MTU                              int
		Plugins, Delegates               []json.RawMessage
	}
	n.must(json.Unmarshal([]byte(text), &c))
	switch {
	case c.MTU != 0:
		plugins = []string{fmt.Sprint(c.Type, " ", c.MTU)}
	case strings.HasPrefix(c.Type, "multus") && c.Kubeconfig != "kept":
		n.t.Fatalf("Multus has lost a setting: %s", text)
	case c.Type != "":
		plugins = []string{c.Type}
	}
	if c.ClusterNetwork != "" {
		network, err := os.ReadFile(n.conf(strings.TrimPrefix(c.ClusterNetwork, "/host/net.d/")))
		if err != nil || strings.Contains(string(network), "multus-shim") {
			return append(plugins, "no network")
		}
		c.Delegates = append(c.Delegates, network)
	}
	for _, d := range c.Delegates {
		for _, plugin := range n.calls(string(d)) {
			plugins = append(plugins, ">"+plugin)
		}
	}
	for _, p := range c.Plugins {
		plugins = append(plugins, n.calls(string(p))...)
	}
	return plugins
}

// startPod returns the plugins that a new pod runs.
func (n *multusNode) startPod() []string {
	return n.calls(read(n.t, n.conf(n.first(func(string) bool { return false }))))
}

// check demands that a new pod runs Multus once if Multus is there, the cluster's network once, and our plugin last.
func (n *multusNode) check(gated bool) error {
	got := strings.Join(n.startPod(), ", ")
	want := fmt.Sprint("bridge ", n.mtu)
	if n.plugin != "" && exists(n.ConfDir, n.file) {
		want = n.plugin + ", >" + want
		gated = gated && (n.file == "00-multus.conflist" || n.plugin == "multus-shim")
		if n.plugin == "multus" { // its copy of the network is as old as its last start
			got = regexp.MustCompile(`bridge \d+`).ReplaceAllString(got, fmt.Sprint("bridge ", n.mtu))
		}
	}
	if gated {
		want += ", " + Plugin
	}
	if got != want || (gated && !exists(n.BinDir, Plugin)) {
		return fmt.Errorf("a pod runs %q, want %q; the plugins are %s", got, want, names(n.t, n.BinDir))
	}
	return nil
}

func TestPodsStartThroughAnyOrderOfMultusAndSallyport(t *testing.T) {
	for seed := range 60 {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		n := &multusNode{t: t, Config: host(t), mtu: 1000}
		n.changeNetwork()
		var removed bool // Sallyport has just been removed
		events := []struct {
			name string
			do   func()
		}{
			{"thin Multus", func() { n.replaceMultus("multus", "00-multus.conflist") }},
			{"thin Multus with CNI 0.4", func() { n.replaceMultus("multus", "00-multus.conf") }},
			{"thick Multus", func() { n.replaceMultus("multus-shim", "00-multus.conf") }},
			{"no Multus", func() { n.replaceMultus("", "") }},
			{"Multus stops", n.stopMultus},
			{"Multus starts", n.startMultus},
			{"Multus starts", n.startMultus},
			{"the network changes", n.changeNetwork},
			{"the agent starts", n.startAgent},
			{"the agent starts", n.startAgent},
			{"the agent stops", func() { n.agent = nil }},
			{"Sallyport is removed", func() {
				n.agent = nil
				n.must(Remove(n.ConfDir, n.BinDir, n.RunDir))
				removed = true
			}},
		}
		var history []string
		for range 20 {
			event := events[random.IntN(len(events))]
			history = append(history, event.name)
			removed = false
			event.do()
			if n.agent != nil {
				_, _ = n.agent.reconcile(true) // it reports a configuration that is no list
			}
			if n.agent == nil && !removed {
				continue
			}
			if err := n.check(!removed); err != nil {
				t.Fatalf("seed %d, after %q: %v", seed, history, err)
			}
			if left := names(t, n.ConfDir); removed && strings.Contains(left, "sallyport") {
				t.Fatalf("seed %d, after %q: the directory has %s", seed, history, left)
			}
		}
	}
}

// The agent repairs Multus' configuration only every few seconds, and not at all while it is down.
func TestMultusNeverTakesOurCopy(t *testing.T) {
	for _, kind := range [][2]string{{"multus", "00-multus.conflist"}, {"multus", "00-multus.conf"}, {"multus-shim", "00-multus.conf"}} {
		n := &multusNode{t: t, Config: host(t), mtu: 1000}
		n.changeNetwork()
		n.replaceMultus(kind[0], kind[1])
		n.startAgent()
		for _, step := range []func(){func() {}, n.stopMultus, func() {}} {
			step()
			_, _ = n.agent.reconcile(true)
			n.startMultus()
			if plugins := n.startPod(); slices.Contains(plugins, ">"+Plugin) {
				t.Errorf("%v: a pod runs %q", kind, plugins)
			}
		}
	}
}

// Multus deletes a pod with the plugins that it has stored for that pod.
func TestThePluginStaysForPodsThatMultusStartedWithIt(t *testing.T) {
	n := &multusNode{t: t, Config: host(t), mtu: 1000}
	n.changeNetwork()
	n.startAgent()
	_, err := n.agent.reconcile(true)
	n.must(err)
	n.replaceMultus("multus", "00-multus.conflist")
	n.must(os.Chmod(n.conf(n.file), 0o600))
	n.startAgent()
	n.must(Remove(n.ConfDir, n.BinDir, n.RunDir))
	if info, err := os.Stat(n.conf(n.file)); err != nil || info.Mode() != 0o600 || !exists(n.BinDir, Plugin) {
		t.Errorf("Multus' file is %v, %v; the plugins are %s", info, err, names(t, n.BinDir))
	}
}

// A container runtime uses 00-multus.conf before our copy, so pods may have started without the agent.
func TestAGateAfterMultusIsNotClosed(t *testing.T) {
	n := &multusNode{t: t, Config: host(t), mtu: 1000}
	n.replaceMultus("multus", "00-multus.conf")
	n.stopMultus()
	n.startAgent()
	_, err := n.agent.reconcile(true)
	n.must(err)
	n.must(markerFileIn(n.RunDir).clear())
	before := New(n.Config, slog.Default()).Closed()
	n.startMultus()
	if after := New(n.Config, slog.Default()).Closed(); !before || after {
		t.Errorf("closed before Multus starts: %t, and after: %t", before, after)
	}
}

func TestTheAdviceBesideOldThinMultusIsPossible(t *testing.T) {
	c := host(t)
	write(t, filepath.Join(c.ConfDir, "00-multus.conf"), `{"cniVersion": "0.3.1", "type": "multus"}`)
	if _, err := firstList(c.ConfDir); err == nil || !strings.Contains(err.Error(), "which Multus writes") {
		t.Errorf("the error is %v", err)
	}
}
