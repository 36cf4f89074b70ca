package doctor

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

// What a status says of a host is what the checks say of it, once.
func TestObstaclesAreToldByStatusAsByTheChecks(t *testing.T) {
	for _, test := range []struct {
		name, check string
		spoil       func(h *Host)
		want        string
	}{
		{"marks are reflected", "mark", func(h *Host) { h.Kernel.FwmarkReflect = true },
			"sysctl net.ipv4.fwmark_reflect: is 1, so selected pods do not receive ICMP fragmentation needed errors, and their oversized packets are lost: set it to 0, the kernel's default, on this node"},
		{"IPv6 marks are reflected", "mark", func(h *Host) {
			h.Kernel.FwmarkReflect6, h.VIPs = true, []VIP{{Addr: netip.MustParseAddr("2001:db8::10")}}
		}, "sysctl net.ipv6.fwmark_reflect: is 1, so selected pods do not receive ICMP fragmentation needed errors, and their oversized packets are lost: set it to 0, the kernel's default, on this node"},
		{"a full table", "conntrack", func(h *Host) { h.Kernel.ConntrackCount = 95 },
			"connection tracking: is full: 95 of 100: raise net.netfilter.nf_conntrack_max: a full conntrack table drops all new connections on the host"},
	} {
		t.Run(test.name, func(t *testing.T) {
			hosts := well()
			agent := &hosts[2]
			test.spoil(agent)
			agent.Problems = Obstacles(*agent)
			if len(agent.Problems) != 1 || agent.Problems[0].String() != test.want {
				t.Errorf("the status says %v, want %s", agent.Problems, test.want)
			}
			if r := Examine(hosts, nil); len(r.Findings) != 1 || r.Findings[0].Check != test.check {
				t.Errorf("the doctor says %+v", r.Findings)
			}
		})
	}
}

func TestWhatIsNoObstacle(t *testing.T) {
	agent := well()[2]
	agent.Kernel.FwmarkReflect6, agent.Kernel.ConntrackCount = true, 94 // no VIP is IPv6; there is room
	if found := Obstacles(agent); len(found) != 0 {
		t.Errorf("%v", found)
	}
	gateway := well()[0]
	gateway.Kernel.FwmarkReflect = true // its marks lead replies to pods, and nothing else
	if found := Obstacles(gateway); len(found) != 0 {
		t.Errorf("%v", found)
	}
	// Another matter of the same object is told, too.
	clash := cluster.Problem{Object: cluster.ObjectOf("connection tracking"), Field: "--conntrack-zone", Reason: cluster.Misconfigured, Message: "taken"}
	gateway.Kernel.ConntrackCount, gateway.Problems = 100, []cluster.Problem{clash}
	if found := Examine([]Host{gateway}, nil).Findings; !slices.ContainsFunc(found, func(f Finding) bool { return f.Check == "problems" }) {
		t.Errorf("%+v", found)
	}
}

// A note of a status is a warning of the checks.
func TestNotesAreToldByStatusAsByTheChecks(t *testing.T) {
	agent := well()[2]
	agent.Kernel.IPVSAddrs = []netip.Addr{netip.MustParseAddr("10.96.0.1")}
	agent.Paths = []Path{{To: vip, Device: "sally0", Size: 1500, LargestReturned: 1500, Unanswered: 3}}
	notes, found := Notes(true, agent.Paths, nil), Examine([]Host{agent}, nil).Findings
	if len(notes) != 2 || len(found) != 2 {
		t.Fatalf("the status notes %v, the doctor says %+v", notes, found)
	}
	for _, f := range found {
		if f.Severity != Warning || !slices.ContainsFunc(notes, func(n cluster.Problem) bool { return n.Object == f.Object && n.Message == f.Found+": "+f.Cure }) {
			t.Errorf("no note says %+v: %v", f, notes)
		}
	}
	if notes := Notes(false, well()[2].Paths, nil); len(notes) > 0 {
		t.Errorf("a host that is well: %v", notes)
	}
}

func TestADeadPathIsANote(t *testing.T) {
	paths := well()[2].Paths
	paths[0].LargestReturned = 0
	if notes := Notes(false, paths, nil); len(notes) != 1 || notes[0].Reason != cluster.Unanswered || !strings.Contains(notes[0].Message, "no ping") {
		t.Errorf("notes %v", notes)
	}
}
