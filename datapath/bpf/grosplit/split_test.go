package grosplit

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/e2e/netns"
)

const listing = "tc qdisc show dev lo; tc filter show dev lo ingress; tc filter show dev lo egress"

func sh(t *testing.T, script string) string {
	t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

func TestFiltersAreReplacedRepairedAndRemoved(t *testing.T) {
	for name, others := range map[string]string{"alone": "", "beside another": "tc qdisc add dev lo clsact; tc filter add dev lo egress bpf bytecode '1,6 0 0 0'"} {
		t.Run(name, func(t *testing.T) {
			netns.Test(t)
			before := sh(t, others+"\n"+listing)
			var earlier, f Filters
			ethernet.Must(t, earlier.Apply())
			ethernet.Must(t, f.Apply())
			if sh(t, "tc filter del dev lo ingress"); f.Pending() == nil {
				t.Error("a deleted filter is not reported")
			}
			ethernet.Must(t, f.Apply())
			if got := sh(t, listing); strings.Count(got, filterName) != 2 || f.Pending() != nil {
				t.Errorf("want two filters and nothing pending, got %q and\n%s", f.Pending(), got)
			}
			ethernet.Must(t, Remove())
			if after := sh(t, listing); after != before {
				t.Errorf("after the removal:\n%swant:\n%s", after, before)
			}
		})
	}
}

// The kernel would put both filters at that qdisc's only hook.
func TestAnIngressQdiscIsReported(t *testing.T) {
	netns.Test(t)
	sh(t, "tc qdisc add dev lo ingress")
	if err := new(Filters).Apply(); err == nil || !strings.Contains(err.Error(), "clsact") {
		t.Errorf("got %v, want the advice to use clsact", err)
	}
}
