package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/types/create"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
)

// TestMain is the plugin itself where a test has started it as one.
func TestMain(m *testing.M) {
	if os.Getenv("CNI_COMMAND") != "" {
		libcni.CacheDir = os.Getenv("CNI_PATH")
		main()
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// recorder is a plugin that writes down its call. It fails if its directory has a file named like the command.
const recorder = `#!/bin/sh
conf=$(cat)
echo "${0##*/} $CNI_COMMAND $CNI_CONTAINERID $CNI_NETNS $CNI_IFNAME $CNI_ARGS $conf" >>"$CNI_PATH/calls"
[ ! -e "$CNI_PATH/$CNI_COMMAND" ] || { echo '{"code": 117, "msg": "no address is left", "details": "in 10.244.1.0/24"}'; exit 1; }
[ "$CNI_COMMAND" != ADD ] || cat "$CNI_PATH/result"
`

// node is a directory with a CNI, and an agent that says yes to one pod.
type node struct {
	t   testing.TB
	dir string
}

var sandbox = &libcni.RuntimeConf{
	ContainerID: "c1", NetNS: "/run/netns/none", IfName: "eth0",
	Args:           [][2]string{{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", "shop"}, {"K8S_POD_NAME", "web"}, {"K8S_POD_UID", "u1"}},
	CapabilityArgs: map[string]any{"portMappings": []any{map[string]any{"hostPort": 8080}}, "io.kubernetes.cri.pod-annotations": map[string]any{"a": "b"}},
}

func newNode(t testing.TB, version string) node {
	n := node{t, t.TempDir()}
	n.write("bridge", recorder)
	n.write("portmap", recorder)
	n.write("result", fmt.Sprintf(`{"cniVersion": %q, "interfaces": [{"name": "eth0", "mac": "02:00:00:00:00:01"}], "dns": {"domain": "x"},
		"ips": [{"version": "4", "interface": 0, "address": "10.244.1.7/24", "gateway": "10.244.1.1"}], "routes": [{"dst": "0.0.0.0/0"}]}`, version))
	n.write("10-pods.conflist", fmt.Sprintf(`{"cniVersion": %q, "name": "pods", "plugins": [
		{"type": "bridge", "mtu": 1450, "capabilities": {"io.kubernetes.cri.pod-annotations": true}},
		{"type": "portmap", "capabilities": {"portMappings": true}}]}`, version))
	return n
}

func (n node) write(name, text string) {
	if err := os.WriteFile(filepath.Join(n.dir, name), []byte(text), 0o755); err != nil {
		n.t.Fatal(err)
	}
}

func (n node) install() {
	cfg := cni.Config{ConfDir: n.dir, BinDir: n.dir, RunDir: n.dir + "/run", StateDir: n.dir + "/state", Program: os.Args[0]}
	gate := cni.New(cfg, func() cni.Settings { return cni.Settings{} }, slog.New(slog.DiscardHandler))
	gate.Publish(cni.Rules{Pods: []cni.KnownPod{{UID: "u1", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.7")}}}})
	gate.Open()
	var agent sync.WaitGroup
	n.t.Cleanup(agent.Wait)
	agent.Go(func() {
		_ = gate.Listen(n.t.Context(), func(_ context.Context, _ cluster.Arrival, reply cni.Reply) { reply.Yes() })
	})
	await.True(n.t, "the agent listens", func() bool { return cni.PluginConf{RunDir: cfg.RunDir}.Announce(cluster.Arrival{}) })
}

func (n node) uninstall() {
	if err := cni.Remove(n.dir, n.dir, n.dir+"/run"); err != nil {
		n.t.Fatal(err)
	}
}

func (n node) firstNetwork() (*libcni.NetworkConfigList, error) {
	ours, err := os.ReadFile(filepath.Join(n.dir, cni.File))
	if err != nil {
		return libcni.NetworkConfFromFile(n.dir + "/10-pods.conflist")
	}
	plugin, err := libcni.NetworkPluginConfFromBytes(ours)
	if err != nil {
		return nil, err
	}
	return libcni.ConfListFromConf(plugin) //nolint:staticcheck // Runtimes still read files with a single plugin.
}

// run does what a container runtime does for a command. It returns the result or the error, and the calls of the CNI's plugins.
func (n node) run(command string) string {
	network, err := n.firstNetwork()
	if err != nil {
		n.t.Fatal(err)
	}
	ctx, runner := n.t.Context(), libcni.NewCNIConfigWithCacheDir([]string{n.dir}, n.dir, nil)
	var answer strings.Builder
	switch command {
	case "ADD":
		var result types.Result
		if result, err = runner.AddNetworkList(ctx, network, sandbox); err == nil {
			err = result.PrintTo(&answer)
		}
	case "CHECK":
		err = runner.CheckNetworkList(ctx, network, sandbox)
	case "DEL":
		err = runner.DelNetworkList(ctx, network, sandbox)
	case "STATUS":
		err = runner.GetStatusNetworkList(ctx, network)
	case "GC":
		err = runner.GCNetworkList(ctx, network, &libcni.GCArgs{ValidAttachments: []types.GCAttachment{{ContainerID: "c1", IfName: "eth0"}}})
	}
	if ofPlugin, is := errors.AsType[*types.Error](err); is {
		fmt.Fprintf(&answer, "%#v", ofPlugin)
	} else if err != nil {
		fmt.Fprint(&answer, err)
	}
	calls, _ := os.ReadFile(n.dir + "/calls")
	n.write("calls", "")
	return answer.String() + "\n" + string(calls)
}

func TestTheNetworkAndTheRuntimeSeeNoDifference(t *testing.T) {
	for _, version := range []string{"0.3.1", "0.4.0", "1.0.0", "1.1.0"} {
		plain, gated := newNode(t, version), newNode(t, version)
		gated.install()
		for _, failing := range []bool{false, true} {
			for _, command := range []string{"STATUS", "ADD", "CHECK", "GC", "DEL"} {
				if failing {
					plain.write(command, "")
					gated.write(command, "")
				}
				if want, got := plain.run(command), gated.run(command); got != want {
					t.Errorf("%s of version %s gives\n%s\nand without the plugin\n%s", command, version, got, want)
				}
			}
		}
	}
}

func TestAPodIsDeletedWithItsResultAcrossAnInstallAndAnUninstall(t *testing.T) {
	n := newNode(t, "1.0.0")
	n.run("ADD")
	want := n.run("DEL")
	if !strings.Contains(want, "10.244.1.7") || !strings.Contains(want, "8080") {
		t.Fatalf("without the plugin, DEL gives %s", want)
	}
	for _, change := range []func(){n.install, n.uninstall} {
		n.run("ADD")
		change()
		if got := n.run("DEL"); got != want {
			t.Errorf("DEL gives\n%s\nand without the plugin\n%s", got, want)
		}
	}
}

// nameProcess gives this process, the plugin's parent, another name until the test ends.
func nameProcess(t *testing.T, name string) {
	before, err := os.ReadFile("/proc/self/comm")
	if err := errors.Join(err, os.WriteFile("/proc/self/comm", []byte(name), 0)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.WriteFile("/proc/self/comm", before[:len(before)-1], 0) })
}

func TestThePluginChoosesTheNetworkAsItsRuntimeWould(t *testing.T) {
	n := newNode(t, "1.0.0")
	n.install()
	n.write("05-leftover.conflist", `{"cniVersion": "1.0.0", "name": "old", "plugins": [{"type": "calico"}, {"type": "portmap"}]}`)
	if got := n.run("ADD"); !strings.Contains(got, "calico") {
		t.Errorf("for containerd, ADD gives %s", got)
	}
	nameProcess(t, "crio")
	n.write("01-empty.conf", "")
	if got := n.run("ADD"); !strings.Contains(got, "bridge ADD") {
		t.Errorf("for CRI-O, ADD gives %s", got)
	}
	n.write("02-new.conflist", `{"cniVersion": "1.0.0", "name": "new", "plugins": [{"type": "bridge"}]}`)
	if got := n.run("DEL"); !strings.Contains(got, "portmap DEL") {
		t.Errorf("for CRI-O, DEL gives %s", got)
	}
	n.run("ADD") // our file still has the old name
	if attachments, _ := filepath.Glob(n.dir + "/results/*"); len(attachments) != 1 {
		t.Errorf("the runtime's cache has %v", attachments)
	}
}

// Each CNI describes the pod's interface in its own way. A missed address would let a selected pod start without rules.
func TestThePodsAddressesAreFoundInEachCNIsResult(t *testing.T) {
	const both = `{%[1]s"version": "4", "address": "10.0.0.7/32"}, {%[1]s"version": "6", "address": "fd00::7/128"}`
	for name, parts := range map[string][2]string{
		"bridge":            {`{"name": "cni0"}, {"name": "veth1"}, {"name": "eth0"}`, fmt.Sprintf(both, `"interface": 2, `)},
		"no index":          {`{"name": "cali1"}`, fmt.Sprintf(both, "")},
		"Calico and Cilium": {`{"name": "lxc1"}, {"name": "eth0"}`, fmt.Sprintf(both, `"interface": 1, `)},
		"a second network": {
			`{"name": "net1"}, {"name": "eth0"}`, `{"interface": 0, "version": "4", "address": "198.18.0.2/24"}, ` + fmt.Sprintf(both, `"interface": 1, `),
		},
	} {
		result, err := create.CreateFromBytes(fmt.Appendf(nil, `{"cniVersion": "0.3.1", "interfaces": [%s], "ips": [%s]}`, parts[0], parts[1]))
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(podAddrs(result, "eth0")); got != "[10.0.0.7 fd00::7]" {
			t.Errorf("%s: the pod has %s", name, got)
		}
	}
}

func TestStatusFailsWithoutANetwork(t *testing.T) {
	n := newNode(t, "1.1.0")
	n.install()
	os.Remove(n.dir + "/10-pods.conflist")
	if got := n.run("STATUS"); !strings.Contains(got, "Code:0x32") {
		t.Errorf("STATUS gives %s", got)
	}
}

func TestThePluginInAnotherListDoesNotLoop(t *testing.T) {
	for name, entry := range map[string]func(ours string) string{
		"a copy of our file": func(ours string) string { return ours },
		"the entry of 0.8.0's": func(string) string {
			return `{"type": "bridge"}, {"type": "` + cni.Plugin + `", "mark": "/none", "wait": "8s"}`
		},
	} {
		n := newNode(t, "1.0.0")
		n.install()
		ours, _ := os.ReadFile(filepath.Join(n.dir, cni.File))
		n.write("05-chained.conflist", `{"cniVersion": "1.0.0", "name": "pods", "plugins": [`+entry(string(ours))+`]}`)
		if got := n.run("ADD"); strings.Count(got, "bridge ADD") != 1 || !strings.HasPrefix(got, "{") {
			t.Errorf("with %s, ADD gives %s", name, got)
		}
	}
}

// BenchmarkAdd reports how much longer an ADD takes with the plugin than without any, while the agent says yes at once.
func BenchmarkAdd(b *testing.B) {
	plain, gated := newNode(b, "1.0.0"), newNode(b, "1.0.0")
	gated.install()
	timeOf := func(n node) time.Duration {
		began := time.Now()
		if got := n.run("ADD"); !strings.HasPrefix(got, "{") {
			b.Fatal(got)
		}
		return time.Since(began)
	}
	var extra time.Duration
	for b.Loop() {
		extra += timeOf(gated) - timeOf(plain)
	}
	b.ReportMetric(extra.Seconds()*1000/float64(b.N), "extra-ms/op")
}

func FuzzCall(f *testing.F) {
	const result = `{"cniVersion": "1.0.0", "interfaces": [{"name": "eth0"}], "ips": [{"interface": 0, "address": "10.0.0.1/24"}, {"address": "fd00::1/64"}]}`
	f.Add(`{"cniVersion": "1.0.0", "runDir": "/run", "runtimeConfig": {"dns": {}}}`, "A=1;K8S_POD_UID=u=1;;", result)
	f.Add(`{"cniVersion": "0.3.1", "prevResult": {"ips": []}}`, "", `{"cniVersion": "0.2.0", "ip4": {"ip": "10.0.0.1/24"}}`)
	f.Add("null", "=", `{"cniVersion": "1.0.0", "interfaces": [null], "ips": [null, {"interface": 0}]}`)
	f.Fuzz(func(t *testing.T, conf, args, added string) {
		c, err := parseCall(&skel.CmdArgs{StdinData: []byte(conf), Args: args})
		result, resultErr := create.CreateFromBytes([]byte(added))
		if err != nil || resultErr != nil {
			return
		}
		pod := c.sandbox(podAddrs(result, "eth0"))
		if len(pod.Addrs) > 0 && !(cluster.Arrival{UID: "u", Addrs: pod.Addrs}).Valid() {
			t.Errorf("the agent would ignore the addresses %v", pod.Addrs)
		}
	})
}
