package k8s

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The chart's settings for Cilium work in containers, and so does the check of docs/networks/cilium.md. The CNI is the bridge
// plugin, which has no NetworkPolicy, so the check has to find exactly that fault.
func TestTheCheckForCilium(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 2, Resolver: public})
	for _, j := range w.everyNode() {
		_, err := w.Run(j, "mount", "-t", "bpf", "bpf", "/sys/fs/bpf")
		w.must(err)
	}
	outside, err := w.Lab.Namespace(lab.PartnerHost)
	w.must(err)
	var server *reflector.Server
	w.must(outside.Do(func() (err error) {
		server, err = reflector.Listen(netip.AddrPortFrom(public, 9873).String(), slog.New(slog.DiscardHandler))
		return err
	}))
	go server.Run(t.Context())
	w.install(slow, "gateway.replicas=1,agent.bpfDir=/sys/fs/bpf,kernel.rulePriority=105,tunnel.device=cnisally0,kernel.markMask=0xf1f")

	// The partner calls from the address that it is called at.
	_, err = outside.Run("ip", "route", "replace", "default", "via", "203.0.113.1", "src", public.String())
	w.must(err)
	bin := strings.TrimSuffix(os.Getenv("SALLYPORT_BIN"), "sallyport")
	onPartner := "ip netns exec " + outside.Name + " env PATH=" + bin
	out, err := w.API.Shell("bash", "../../examples/cilium-check.sh", theVIP.String(), public.String(), "--restart", "--on-partner", onPartner).CombinedOutput()
	t.Logf("%v:\n%s", err, out)
	failed := slices.DeleteFunc(strings.Split(string(out), "\n"), func(line string) bool { return !strings.HasPrefix(line, "FAIL") })
	if want := "FAIL  a policy that denies egress still denies: " + theVIP.String(); err == nil || !slices.Equal(failed, []string{want}) {
		t.Errorf("the failed checks are %q, want only %q", failed, want)
	}

	w.uninstall()
	for _, j := range w.everyNode() {
		if left, err := w.Run(j, "sh", "-c", "ls /sys/fs/bpf; ip -o link"); err != nil || strings.Contains(left, "sally") {
			t.Errorf("n%d after the uninstall: %v\n%s", j, err, left)
		}
	}
}

// renameOthers does what Cilium does with cni.exclusive, more often than Cilium.
const renameOthers = `while sleep 0.2; do for f in /etc/cni/net.d/*.conflist; do [ "${f##*/}" = 10-cluster.conflist ] || mv -T "$f" "$f.cilium_bak" 2>/dev/null; done; done`

// Pods wait after a boot although Cilium renames other configurations. The bridge plugin has the name of Cilium's.
func TestBootBesideAnExclusiveCilium(t *testing.T) {
	cni, plugins := cluster.Bridge, t.TempDir()
	cni.Config = func(j int) string {
		return strings.NewReplacer(`"type": "bridge"`, `"type": "cilium-cni"`, "1.0.0", "0.3.1").Replace(cluster.Bridge.Config(j))
	}
	cni.Programs = func(context.Context, io.Writer) (string, error) {
		var errs []error
		for name, plugin := range map[string]string{"cilium-cni": "bridge", "host-local": "host-local", "portmap": "portmap", "loopback": "loopback"} {
			errs = append(errs, os.Symlink(filepath.Join("/usr/lib/cni", plugin), filepath.Join(plugins, name)))
		}
		return plugins, errors.Join(errs...)
	}
	cni.Daemons = func(*cluster.Cluster, int, string) []cluster.Daemon {
		return []cluster.Daemon{{Name: "exclusive", Command: []string{"/bin/sh", "-c", renameOthers}}}
	}
	boots(t, cluster.Options{CNI: &cni})
}

// Beside Cilium without the settings, the agent's pod is not ready, and the route's condition says why.
func TestTheRouteSaysWhyCiliumIsNotSteered(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 1})
	w.install(slow, "gateway.replicas=1,kernel.markMask=0xf1f")
	w.route()
	w.seen(w.deploy(app{name: "bank", to: partner, routes: "payments", connects: 50 * time.Millisecond}), asVIP)
	_, err := w.Run(1, "ip", "link", "add", "cilium_host", "up", "type", "veth", "peer", "name", "cilium_net")
	w.must(err)
	for _, step := range []struct{ says, object, path string }{
		{"Misconfigured Cilium agent.bpfDir", "egressroute", `{.items[0].status.conditions[?(@.type=="Accepted")]['reason', 'message']}`},
		{"false", "pod --all-namespaces -l app.kubernetes.io/component=agent", "{.items[0].status.containerStatuses[0].ready}"},
	} {
		w.await(func() error {
			got := w.kubectl(slices.Concat([]string{"get"}, strings.Fields(step.object), []string{"-o", "jsonpath=" + step.path})...)
			if slices.ContainsFunc(strings.Fields(step.says), func(word string) bool { return !strings.Contains(got, word) }) {
				return fmt.Errorf("%s: %s", step.object, got)
			}
			return nil
		})
	}
}
