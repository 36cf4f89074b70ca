package k8s

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/released"
)

// TestBootBesideSuppliedSoftware is TestBoot beside the real programs that run or edit a node's CNI configuration. It skips those
// that the user has not supplied.
func TestBootBesideSuppliedSoftware(t *testing.T) {
	for name, o := range map[string]cluster.Options{
		"Cilium":                        {CNI: cluster.Cilium("Cilium native", cluster.CiliumNative)},
		"Calico and Istio":              {CNI: cluster.Calico, Addons: []cluster.Addon{cluster.Istio}},
		"containerd 2 and thick Multus": {Runtime: cluster.Containerd2, Addons: []cluster.Addon{cluster.ThickMultus}},
		"CRI-O and thin Multus":         {Runtime: cluster.CRIO, Addons: []cluster.Addon{cluster.ThinMultus}},
	} {
		t.Run(name, func(t *testing.T) { boots(t, o) })
	}
}

// use is how a pod asks for an addon, and a command that shows the addon's work in the pod.
type use struct{ annotations, command, shows string }

var uses = map[string]use{
	cluster.MultusEnv: {"k8s.v1.cni.cncf.io/networks: second", "ip -o address", "net1    inet 198.18.0."},
	// No proxy runs, so the pod's own traffic must not be redirected to one.
	cluster.IstioEnv: {`sidecar.istio.io/status: "{}", traffic.sidecar.istio.io/includeInboundPorts: "", ` +
		"traffic.sidecar.istio.io/includeOutboundIPRanges: 198.19.0.0/24", "iptables-nft-save; iptables-legacy-save", "ISTIO_OUTPUT"},
}

func (w *world) usesOfAddons(c client) (all []use) {
	for _, addon := range w.Options.Addons {
		// Multus and Istio read a pod's annotations from the API server, where a static pod has another UID.
		if !c.plain && !c.static {
			all = append(all, uses[addon.SuppliedBy])
		}
	}
	return all
}

const secondNetwork = `{"cniVersion": "0.3.1", "name": "second", "type": "bridge", "bridge": "second0",
  "ipam": {"type": "host-local", "subnet": "198.18.0.0/24"}}`

func (w *world) installAddons(addons []cluster.Addon) {
	w.t.Helper()
	for _, addon := range addons {
		w.must(w.InstallAddon(w.ctx, addon))
		if addon.SuppliedBy == cluster.MultusEnv {
			w.apply(`---
{apiVersion: k8s.cni.cncf.io/v1, kind: NetworkAttachmentDefinition, metadata: {name: second}, spec: {config: '` + secondNetwork + `'}}`)
		}
	}
}

// TestAnUpgradeKeepsPodsInTheMesh installs Istio after the last release, whose copy of the CNI configuration it then edits.
func TestAnUpgradeKeepsPodsInTheMesh(t *testing.T) {
	need(t)
	o := cluster.Options{Nodes: 1, Addons: []cluster.Addon{cluster.Istio}}
	if err := o.Missing(); err != nil {
		t.Skip(err)
	}
	w := start(t, o)
	const j = 1
	last, err := cluster.SallyportImage(w.ctx, t.TempDir(), released.Program(t, released.Last(t)), t.Output())
	w.must(err)
	reference := cluster.Repository + ":" + cluster.Tag
	w.shell(j, "ctr -n k8s.io images tag "+reference+" "+reference+"-next; ctr -n k8s.io images import "+last)
	helm := func(args ...string) {
		_, err := w.API.Helm(w.ctx, append(args, "--namespace", namespace, "--wait", "--timeout=1h")...)
		w.must(err)
		w.kubectl("rollout", "status", "--namespace", namespace, "daemonset/sallyport-agent", "--timeout=1h")
	}
	inMesh := func(name string) {
		clients := []client{{name: name + "-bank", node: j, to: public, selected: true}, {name: name + "-wiki", node: j, to: public}}
		for _, c := range clients {
			w.create(c)
		}
		w.run(clients...)
	}
	w.step("the last release", func() {
		helm("install", "sallyport", filepath.Join(cluster.ReleasedCheckout(t), "charts", "sallyport"), "--create-namespace", "--set",
			slow+",gateway.replicas=1,gateway.vips={"+theVIP.String()+"},image.repository="+cluster.Repository+",image.tag="+cluster.Tag)
		w.routeTo(public)
		w.await(func() error {
			_, err := w.Run(j, "ls", "/etc/cni/net.d/00-00-sallyport.conflist")
			return err
		})
		w.installAddons(o.Addons)
		inMesh("old")
	})
	w.step("the upgrade", func() {
		helm("upgrade", "sallyport", "../../charts/sallyport", "--reset-then-reuse-values", "--set", "image.tag="+cluster.Tag+"-next")
		w.hasPluginProblems(j, "cni-plugin-carried")
		inMesh("upgraded")
		w.deleteAndRelease(client{name: "old-bank", to: public})
	})
	w.step("Istio restarts", func() {
		w.kubectl("rollout", "restart", "--namespace=kube-system", "daemonset", cluster.Istio.DaemonSet)
		w.must(w.AwaitAddon(w.ctx, cluster.Istio))
		w.hasPluginProblems(j)
		inMesh("restarted")
	})
}

// TestRuntimeSettingsAreReported has runtimes that do not use only the first CNI configuration.
func TestRuntimeSettingsAreReported(t *testing.T) {
	crio, containerd := cluster.CRIO, cluster.Containerd
	crio.Settings = `cni_default_network = "cluster"`
	containerd.Settings = "max_conf_num = 2"
	for code, runtime := range map[string]cluster.Runtime{"cni-bypassed": crio, "cni-several-configurations": containerd} {
		t.Run(code, func(t *testing.T) {
			w := start(t, cluster.Options{Nodes: 1, Runtime: runtime})
			const j = 1
			w.shell(j, "echo '"+secondNetwork+"' >/etc/cni/net.d/05-second.conf")
			w.install(slow, "gateway.replicas=1")
			w.gated(j)
			// The reports need pods that are newer than the plugin, one of them by over a minute.
			w.await(func() error {
				name := fmt.Sprint("pod-", time.Now().UnixNano())
				w.kubectl("run", name, "--image", cluster.PodImage)
				defer w.kubectl("delete", "pod", name, "--grace-period=1")
				w.kubectl("wait", "pod", name, "--for=condition=Ready", "--timeout=1h")
				if addrs := w.inPod(w.podNamed(name), "ip -o -4 address"); strings.Count(addrs, "inet 10.244.") != 1 {
					t.Errorf("the pod lacks the cluster's network, or has it twice:\n%s", addrs)
				}
				return w.pluginProblemsAre(j, code)
			})
		})
	}
}
