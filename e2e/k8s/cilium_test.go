package k8s

import (
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/inspect/reflect"
)

// The chart's settings for Cilium work in containers, and so does the check of docs/cilium.md. The CNI is the bridge
// plugin, which has no NetworkPolicy, so the check has to find exactly that fault.
func TestTheCheckForCilium(t *testing.T) {
	w := start(t, cluster.Options{Nodes: 2, Resolver: public})
	for _, j := range w.everyNode() {
		_, err := w.Run(j, "mount", "-t", "bpf", "bpf", "/sys/fs/bpf")
		w.must(err)
	}
	outside, err := w.Lab.Namespace(lab.PartnerHost)
	w.must(err)
	var server *reflect.Server
	w.must(outside.Do(func() (err error) {
		server, err = reflect.Listen(netip.AddrPortFrom(public, 9873).String(), slog.New(slog.DiscardHandler))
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
