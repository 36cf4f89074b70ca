package stock

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestFlannel(t *testing.T) { installToUninstall(start(t, Options{CNI: Flannel})) }
func TestCalico(t *testing.T)  { installToUninstall(start(t, Options{CNI: Calico})) }
func TestIPv6(t *testing.T)    { installToUninstall(start(t, Options{CNI: Calico, IPv6: true})) }

// installToUninstall follows the README, and then does to the cluster what its operators do. After each step, the traffic
// must flow with the right sources, and doctor must have no finding. No Node's address may change at any time.
func installToUninstall(w *world) {
	w.deploy(bystander, shop)
	w.publish(w.image, readersImage+":dev")
	u := w.newUser(w.t)
	w.step("install", func() {
		w.flows(bystander, w.NodeAddr)
		w.flows(shop, w.NodeAddr)
		u.install()
		u.statusNames("Program locked in memory")
	})
	w.step("failover", func() {
		holder := w.holder(Nodes...)
		rest := w.Lab.Others(holder)
		w.must(w.Lab.CutOutsideSilently(holder))
		w.holder(rest...)
		w.flowsOn(rest, bank, w.vip)
		w.must(w.Lab.Restore(holder))
		w.healthy()
	})
	w.step("reboot of the holder", func() {
		if w.holder(Nodes...) == ControlPlane {
			w.sallyport("handover", w.Options.VIP.String())
		}
		w.reboot(w.holder(w.Lab.Others(ControlPlane)...))
		w.await(w.released)
		w.healthy()
	})
	w.longStep("reboot of the control plane", func() {
		w.reboot(ControlPlane)
		w.healthy()
	})
	w.longStep("restart of networkd", func() {
		const restart = "systemctl restart systemd-networkd"
		if w.Options.IPv6 { // networkd keeps only a DHCPv4 lease through a restart
			w.dropLeases(restart)
		} else {
			w.onAllNodes(restart)
		}
		w.healthy()
	})
	w.longStep("networkctl reconfigure", func() {
		w.dropLeases("networkctl reconfigure eth0")
		w.healthy()
		// Each agent's connection to the API server was masqueraded too, and new pods depend on it. Calico needs 30 s to
		// notice the loss of its own, and routes no new pod until then.
		if w.Options.CNI.manifest == Flannel.manifest {
			w.startedAtOnce(bystander)
		}
	})
	w.longStep("restart of containerd", func() {
		w.onAllNodes("systemctl restart containerd")
		w.healthy()
	})
	// The kubelet and the CNI choose the node's address when they start. Now they have Sallyport's devices before them.
	w.step("restart of the kubelet and the CNI", func() {
		w.restartKubelets()
		w.kubectl("delete", "pods", "--namespace", w.Options.CNI.Namespace, "--selector", "app=cni")
		w.must(w.awaitAddons(w.ctx))
		w.healthy()
	})
	// These rows of the table of mistakes share one installation, so that CI has time for them.
	w.step("uninstall, and three mistakes at the next install", func() {
		otherNamespace.make(u)
		u.statusNames(otherNamespace.named...)
		otherNamespace.correct(u)
		wrongImage.make(u)
		u.failsWith(podSecurity, impatiently)
		u.statusNames(podSecurity.named...)
		podSecurity.correct(u)
		u.statusNames(wrongImage.named...)
		u.goBack(wrongImage)
	})
	w.step("uninstall", u.uninstall)
}

func (w *world) onAllNodes(command string) {
	w.t.Helper()
	w.must(onEach(Nodes, func(j int) error {
		_, err := w.Run(w.ctx, j, strings.Fields(command)...)
		return err
	}))
}

// dropLeases runs a command that removes each node's address for a moment. The kernel then forgets the connections that the
// CNI has masqueraded, with or without Sallyport, so bystander gets new pods. bank's connections must survive.
func (w *world) dropLeases(command string) {
	w.t.Helper()
	w.remove(bystander)
	w.onAllNodes(command)
	for _, j := range Nodes {
		w.await(func() error { return w.booted(w.ctx, j) })
	}
	w.deploy(bystander)
}

// restartKubelets returns when each new kubelet has published its node's status.
func (w *world) restartKubelets() {
	w.t.Helper()
	since := time.Now().Truncate(time.Second)
	w.onAllNodes("systemctl restart kubelet")
	w.await(func() error { return w.reportedSince(since) })
}

// ofSallyport matches a line about one of Sallyport's objects in a listing of a node's kernel.
var ofSallyport = regexp.MustCompile(`.*(sally|proto 83|lookup 53\d\d).*`)

// clean returns nil if node j has none of Sallyport's kernel objects and files.
func (w *world) clean(j int) error {
	state, err := w.Lab.HostState(lab.NodeName(j))
	if err != nil {
		return err
	}
	left := ofSallyport.FindAllString(fmt.Sprint(state), -1)
	root, err := w.Path(j, "/")
	if err != nil {
		return err
	}
	for _, dir := range []string{"var/lib", "run", "etc/cni/net.d", "opt/cni/bin"} {
		entries, err := os.ReadDir(filepath.Join(root, dir))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if strings.Contains(e.Name(), "sallyport") && !strings.HasPrefix(filepath.Join(dir, e.Name()), "opt/cni/bin/sallyport-cni") { // that binary stays
				left = append(left, filepath.Join("/", dir, e.Name()))
			}
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%s still has %q", lab.NodeName(j), left)
	}
	return nil
}
