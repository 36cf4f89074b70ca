package dataplane

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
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
	d := &Plane{hasCilium: true, blocking: true, routes: []cluster.PlannedRoute{{Name: "shared"}, {Name: "ledger", Exclusive: true}}}
	if problems := d.RouteProblems(); len(problems) != 1 || problems[0].Object.Name != "ledger" || !strings.Contains(problems[0].Message, "exclusive") {
		t.Errorf("the problems are %v", problems)
	}
}
