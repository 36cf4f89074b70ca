package cluster

import (
	"net/netip"
	"strings"
	"testing"
)

func TestNamesInFlagsAreComparedWithTheView(t *testing.T) {
	nodes := []Node{{Name: "n1", Zone: "west-a"}, {Name: "n3"}}
	one, two := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	for want, got := range map[string][]Problem{
		`there is no Node "n33"`:      UnknownVoters("n1", []string{"n1", "n33"}, nodes),
		`no Node is in zone "west_a"`: UnknownZones(Snapshot{Nodes: nodes, VIPZones: VIPZones{one: "west-a", two: "west_a"}}),
	} {
		if len(got) != 1 || !strings.Contains(got[0].Message, want) {
			t.Errorf("got %v, want one problem with %q", got, want)
		}
	}
}
