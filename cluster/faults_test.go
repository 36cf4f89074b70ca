package cluster

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

func TestAHarmConcernsAllVIPsOneFamilyOrOneVIP(t *testing.T) {
	one, other, six := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("2001:db8::10")
	problems := []Problem{{}, {Harm: Firewall.OfAll()}, {Harm: Forwarding.OfFamily(inet.IPv4)}, {Harm: ReversePath.OfFamily(inet.IPv6)}, {Harm: Routing.Of(one)}}
	for vip, want := range map[netip.Addr]string{one: "forwarding, routing, firewall", other: "forwarding, firewall", six: "firewall, rp_filter"} {
		if got := FaultsOf(problems, vip).String(); got != want {
			t.Errorf("%s has the faults %q, want %q", vip, got, want)
		}
	}
}

func TestASharedFaultHidesNoOtherOfItsKind(t *testing.T) {
	shared := Routing.WithSubject("retired")
	holder := shared | Routing.WithSubject("payments")
	if holder == shared || shared.Compare(holder) >= 0 || holder.String() != "routing" {
		t.Errorf("the holder has the faults %#x (%v), and the others %#x", uint32(holder), holder, uint32(shared))
	}
}
