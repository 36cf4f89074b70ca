package dataplane

import (
	"fmt"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/hosttest"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestProgramsThatNoAgentUpdatesAreReported(t *testing.T) {
	netns.Test(t)
	d := &Plane{}
	if problems := d.Problems(); len(problems) > 0 {
		t.Errorf("without programs, the problems are %v", problems)
	}
	if out, err := exec.Command("ip", "link", "add", steer.Inlet, "type", "veth").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if problems := d.Problems(); len(problems) != 1 || problems[0].Field != "--bpf-dir" {
		t.Errorf("the problems are %v", problems)
	}
}

// An exclusive route concerns every node, also one without any of its pods.
func TestAnExclusiveRouteHasTheProblemOfAnyNode(t *testing.T) {
	d := &Plane{hasCilium: true, blocking: true, routes: []cluster.PlannedRoute{{Name: "shared"}, {Name: "ledger", RouteOptions: cluster.RouteOptions{Exclusive: true}}}}
	if problems := d.RouteProblems(); len(problems) != 1 || problems[0].Object.Name != "ledger" || !strings.Contains(problems[0].Message, "exclusive") {
		t.Errorf("the problems are %v", problems)
	}
}

func TestCiliumsPoolIsNarrowedToTheNodesOwnCIDRs(t *testing.T) {
	netns.Test(t)
	pools := []netip.Prefix{netip.MustParsePrefix("10.0.0.0/8"), netip.MustParsePrefix("172.20.0.0/16")}
	d := &Plane{cfg: Config{PodRanges: pools}}
	for _, step := range []struct{ script, want string }{
		{"true", "[10.0.0.0/8 172.20.0.0/16]"},
		{ // as with endpoint routes, on a node of a cluster in tunnel mode
			`ip link add cilium_host up type veth peer name cilium_net; ip link set cilium_net up
			ip addr add 10.0.1.7/32 dev cilium_host; ip route add 10.0.1.7/32 dev cilium_host
			ip route add 10.0.2.0/24 via 10.0.1.7 dev cilium_host mtu 1450`,
			"[10.0.0.0/8 172.20.0.0/16]",
		},
		{"ip route add 10.0.1.0/24 via 10.0.1.7 dev cilium_host", "[10.0.1.0/24 172.20.0.0/16]"},
		{"ip link del cilium_host", "[10.0.0.0/8 172.20.0.0/16]"},
	} {
		hosttest.Sh(t, step.script)
		d.Begin(cluster.Snapshot{}, cluster.Plan{}, nil)
		if got := fmt.Sprint(d.PodCIDRs()); got != step.want {
			t.Errorf("after %s: %s, want %s", step.script, got, step.want)
		}
	}
}

func TestCalicosEBPFWithoutTheProgramsIsReported(t *testing.T) {
	netns.Test(t)
	d := &Plane{}
	hosttest.Sh(t, "ip link add bpfin.cali type veth peer name bpfout.cali")
	if !d.linksNeedApply() {
		t.Error("the new data plane needs no apply")
	}
	d.Begin(cluster.Snapshot{}, cluster.Plan{}, nil)
	if problems := d.Problems(); len(problems) != 1 || problems[0].Field != "--bpf-dir" || d.SteeringError() != nil {
		t.Errorf("the problems are %v, and the error is %v", problems, d.SteeringError())
	}
}
