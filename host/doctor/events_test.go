package doctor

import (
	"strings"
	"testing"
)

// Kernels before Linux 5.19 reject nf_conntrack_events=2.
func TestTheFixForMissingEventsWorksOnEveryKernel(t *testing.T) {
	found := conntrack(Host{Program: "gateway", Kernel: Kernel{ConntrackEventsOff: true}})
	if len(found) != 1 || !strings.Contains(found[0].Fix, "set it to 1 ") {
		t.Errorf("%+v", found)
	}
}
