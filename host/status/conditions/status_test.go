package conditions

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

var (
	lowest = netip.MustParseAddr("192.0.2.10")
	other  = netip.MustParseAddr("192.0.2.11")
	noon   = time.Date(2026, 11, 21, 12, 0, 0, 0, time.UTC)
	early  = noon.Add(-time.Hour)
)

// sight is what the holder of both VIPs sees with one route in its kernel.
func sight(route string, vip netip.Addr) ReplicaState {
	return ReplicaState{
		Name: "gw-0", Node: "n1", Applied: true,
		VIPs: []status.VIP{
			{Addr: other, Holder: "gw-0", Held: true, Since: early, Voters: []string{"gw-0", "gw-1"}, Replicas: 3},
			{Addr: lowest, Holder: "gw-0", Held: true, Since: early, Voters: []string{"gw-0", "gw-1"}, Replicas: 3},
		},
		Plan: cluster.Plan{Routes: []cluster.PlannedRoute{{Name: route, Generation: 3, VIPs: []netip.Addr{vip}, Pods: 2}}},
	}
}

// unheld takes a VIP's holder away.
func unheld(s ReplicaState, vip netip.Addr, since time.Time) ReplicaState {
	s.VIPs = slices.Clone(s.VIPs)
	for i := range s.VIPs {
		if s.VIPs[i].Addr == vip {
			s.VIPs[i].Holder, s.VIPs[i].Held, s.VIPs[i].Since = "", false, since
		}
	}
	return s
}

func taken(s ReplicaState, vip netip.Addr) ReplicaState {
	s.VIPs = slices.Clone(s.VIPs)
	for i := range s.VIPs {
		if s.VIPs[i].Addr == vip {
			s.VIPs[i].Holder, s.VIPs[i].Held = "gw-1", false
		}
	}
	return s
}

func TestStatusSaysWhatIsWrongAndWhoSaysIt(t *testing.T) {
	route := Route{Name: "payments", UID: "u1", Generation: 3, VIPs: []netip.Addr{lowest}}
	settled := Status{
		Accepted:   Condition{Status: True, Reason: Accepted, Message: "the spec is valid, and gateways are configured to hold 192.0.2.10", Since: early, ObservedGeneration: 3},
		Programmed: Condition{Status: True, Reason: Programmed, Message: "node n1 holds 192.0.2.10 and has applied the SNAT rules", Since: early, ObservedGeneration: 3},
		Holder:     "n1", Pods: 2, ObservedGeneration: 3,
	}
	settled.Ready = settled.Programmed
	for _, test := range []struct {
		name string
		edit func(*ReplicaState, *Route)
		want string // Accepted, Programmed, holder, pods; "" for nothing written
		cure string // in a message
	}{
		{"all well", func(*ReplicaState, *Route) {}, "True/Accepted True/Programmed n1 2", ""},
		{"another's VIP", func(s *ReplicaState, _ *Route) { *s = taken(*s, lowest) }, "", ""},
		{"nothing applied yet", func(s *ReplicaState, _ *Route) { s.Applied = false }, "", ""},
		{"the kernel has an older spec", func(s *ReplicaState, _ *Route) { s.Plan.Routes[0].Generation = 2 }, "", ""},
		{"the view has not got it yet", func(s *ReplicaState, _ *Route) { s.Plan.Routes = nil }, "", ""},
		{"invalid, although the older spec is in force", func(s *ReplicaState, r *Route) {
			r.Invalid, r.Generation = "spec.vip: Required value", 4
		}, "False/Invalid False/NotAccepted n1 0", "spec.vip: Required value"},
		{"invalid without a VIP: the lowest VIP's holder speaks", func(s *ReplicaState, r *Route) {
			r.Invalid, r.VIPs = "spec.vip: Required value", nil
			*s = taken(*s, other)
		}, "False/Invalid False/NotAccepted - 0", ""},
		{"invalid without a VIP: others do not", func(s *ReplicaState, r *Route) {
			r.Invalid, r.VIPs = "spec.vip: Required value", nil
			*s = taken(*s, lowest)
		}, "", ""},
		{"unknown VIP", func(s *ReplicaState, r *Route) {
			r.VIPs = []netip.Addr{netip.MustParseAddr("192.0.2.99")}
			s.Problems = []cluster.Problem{{Object: cluster.ObjectOf("EgressRoute payments"), Field: "spec.vip", Reason: cluster.UnknownVIP, Message: "add it to the gateways' --vip"}}
		}, "False/UnknownVIP False/NotAccepted - 2", "Helm value gateway.vips"},
		{"overlap is named, and in force", func(s *ReplicaState, _ *Route) {
			s.Problems = []cluster.Problem{
				{Object: cluster.ObjectOf("EgressRoute payments"), Field: "spec.destinations[0].cidr", Reason: cluster.Overlap, Message: "EgressRoute kyc wins"},
				{Object: cluster.ObjectOf("EgressRoute kyc"), Reason: cluster.Overlap, Message: "not ours"},
			}
		}, "True/Overlap True/Programmed n1 2", "spec.destinations[0].cidr: EgressRoute kyc wins"},
		{"rules refused", func(s *ReplicaState, _ *Route) { s.ApplyError = "nft: no space left" }, "True/Accepted False/ApplyFailed n1 2", "node n1: nft: no space left"},
		{"address not in place", func(s *ReplicaState, _ *Route) { s.VIPs[1].WhyNotAssigned = "claim 192.0.2.10: no such interface" }, "True/Accepted False/ClaimFailed n1 2", "no such interface"},
		{"another host claims it", func(s *ReplicaState, _ *Route) { s.VIPs[1].Conflict = "the host with MAC 02:00:00:00:00:66 claims it" }, "True/Accepted False/VIPConflict n1 2", "02:00:00:00:00:66"},
		{"a failover is under way", func(s *ReplicaState, _ *Route) { *s = unheld(*s, lowest, noon.Add(-NoHolderGrace/2)) }, "", ""},
		{"nobody holds it, the lowest held VIP's holder says so", func(s *ReplicaState, _ *Route) {
			*s = unheld(*s, lowest, noon.Add(-NoHolderGrace))
			s.VIPs[1].WhyIneligible = "eth0: no carrier"
		}, "True/Accepted False/NoHolder - 2", "eth0: no carrier"},
		{"nobody holds it, and others say so", func(s *ReplicaState, _ *Route) {
			*s = taken(unheld(*s, lowest, noon.Add(-NoHolderGrace)), other)
		}, "", ""},
		{"no quorum: the first heard says so", func(s *ReplicaState, _ *Route) {
			*s = unheld(unheld(*s, lowest, noon.Add(-NoHolderGrace)), other, early)
			s.VIPs[0].Voters, s.VIPs[1].Voters = []string{"gw-0"}, []string{"gw-0"}
		}, "True/Accepted False/NoHolder - 2", "reaches 1 of the 2 gateways"},
		{"no quorum: the others are silent", func(s *ReplicaState, _ *Route) {
			*s = unheld(unheld(*s, lowest, noon.Add(-NoHolderGrace)), other, early)
			s.Name = "gw-1"
		}, "", ""},
		{"cut off from a holder that spoke since", func(s *ReplicaState, r *Route) {
			*s = unheld(unheld(*s, lowest, noon.Add(-2*NoHolderGrace)), other, early)
			r.Status = settled
			r.Status.Programmed.Since = noon.Add(-NoHolderGrace)
		}, "", ""},
		{"another has said that there is no holder", func(s *ReplicaState, r *Route) {
			*s = unheld(unheld(*s, lowest, noon.Add(-NoHolderGrace)), other, early)
			r.Status = settled
			r.Status.Programmed = Condition{Status: False, Reason: NoHolder, Message: "gateway gw-2 hears 1", ObservedGeneration: 3}
		}, "", ""},
		{"an older release has written no Ready", func(_ *ReplicaState, r *Route) {
			r.Status = settled
			r.Status.Ready = Condition{}
		}, "True/Accepted True/Programmed n1 2", ""},
		{"said already", func(_ *ReplicaState, r *Route) { r.Status = settled }, "", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			s, r := sight(route.Name, lowest), route
			test.edit(&s, &r)
			changes := Changes(s, []Route{r}, noon)
			got := ""
			for _, c := range changes {
				holder := c.Status.Holder
				if holder == "" {
					holder = "-"
				}
				got = strings.Join([]string{
					string(c.Status.Accepted.Status) + "/" + c.Status.Accepted.Reason,
					string(c.Status.Programmed.Status) + "/" + c.Status.Programmed.Reason,
					holder, string(rune('0' + c.Status.Pods)),
				}, " ")
				if said := c.Status.Accepted.Message + c.Status.Programmed.Message; !strings.Contains(said, test.cure) {
					t.Errorf("%q does not say %q", said, test.cure)
				}
			}
			if got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestARouteOfBothFamilies(t *testing.T) {
	six := netip.MustParseAddr("2001:db8:2::10")
	route := Route{Name: "payments", UID: "u1", Generation: 3, VIPs: []netip.Addr{lowest, six}}
	for _, test := range []struct {
		name               string
		second             status.VIP
		status, programmed string // "" for nothing written
	}{
		{"both here", status.VIP{Holder: "gw-0", Held: true}, "True/Programmed", "node n1 holds 192.0.2.10 and has applied the SNAT rules; node n1 holds 2001:db8:2::10 and has applied the SNAT rules"},
		{"the second elsewhere", status.VIP{Holder: "gw-1"}, "True/Programmed", "node n1 holds 192.0.2.10 and has applied the SNAT rules; gateway gw-1 holds 2001:db8:2::10"},
		{"the second is on its way", status.VIP{Since: noon.Add(-NoHolderGrace / 2)}, "", ""},
		{"nobody has the second", status.VIP{WhyIneligible: "eth0: no carrier", Since: early}, "False/NoHolder",
			"node n1 holds 192.0.2.10 and has applied the SNAT rules; no gateway holds 2001:db8:2::10, so the traffic for that VIP is dropped; gateway gw-0 reports: eth0: no carrier"},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := sight("payments", lowest)
			test.second.Addr = six
			s.VIPs = append(s.VIPs, test.second)
			var status, programmed string
			for _, c := range Changes(s, []Route{route}, noon) {
				p := c.Status.Programmed
				status, programmed = string(p.Status)+"/"+p.Reason, p.Message
				if accepted := c.Status.Accepted.Message; !strings.HasSuffix(accepted, "192.0.2.10 and 2001:db8:2::10") || c.Status.Holder != "n1" {
					t.Errorf("holder %q, accepted %q", c.Status.Holder, accepted)
				}
			}
			if status != test.status || programmed != test.programmed {
				t.Errorf("got %s, %q", status, programmed)
			}
		})
	}
}

func TestCountAloneCanWaitAndChangesNoCondition(t *testing.T) {
	s := sight("payments", lowest)
	r := Route{Name: "payments", UID: "u1", Generation: 3, VIPs: []netip.Addr{lowest}}
	r.Status = Changes(s, []Route{r}, early)[0].Status
	s.Plan.Routes[0].Pods = 7
	got := Changes(s, []Route{r}, noon)
	want := r.Status
	want.Pods = 7
	if diff := cmp.Diff([]Change{{Route: r, Status: want, OnlyPodCount: true}}, got, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Error(diff)
	}
}

func TestFailoverIsOneEvent(t *testing.T) {
	r := Route{Name: "payments", UID: "u1", Generation: 3, VIPs: []netip.Addr{lowest}}
	before := sight("payments", lowest)
	before.Node = "n2"
	r.Status = Changes(before, []Route{r}, early)[0].Status
	got := Changes(sight("payments", lowest), []Route{r}, noon)
	want := []Event{{
		Object: Object{Kind: "EgressRoute", Name: "payments", UID: "u1"}, Reason: HolderMoved, Action: "Hold",
		Note: "192.0.2.10 moved from node n2 to node n1",
	}}
	if len(got) != 1 || got[0].OnlyPodCount {
		t.Fatalf("%+v", got)
	}
	if diff := cmp.Diff(want, got[0].Events); diff != "" {
		t.Error(diff)
	}
	if p := got[0].Status.Programmed; p.Since != early {
		t.Errorf("lastTransitionTime moved to %v with a status that stayed", p.Since)
	}
}

func TestReadyAndDroppingHaveTheCause(t *testing.T) {
	with := func(reason cluster.Reason, effect cluster.Effect) ReplicaState {
		s := sight("payments", lowest)
		s.Problems = []cluster.Problem{{Object: cluster.KindRoute.Named("payments"), Reason: reason, Effect: effect}}
		return s
	}
	for want, s := range map[[3]string]ReplicaState{
		{"True", "Programmed", ""}:            sight("payments", lowest),
		{"False", "UnknownVIP", "UnknownVIP"}: with(cluster.UnknownVIP, cluster.Drop),
		{"False", "Outdated", "Outdated"}:     with(cluster.Outdated, cluster.Drop),
		{"False", "Outdated", ""}:             with(cluster.Outdated, cluster.Bypass),
		{"False", "NoHolder", "NoHolder"}:     unheld(sight("payments", lowest), lowest, early),
	} {
		status := Changes(s, []Route{{Name: "payments", Generation: 3, VIPs: []netip.Addr{lowest}}}, noon)[0].Status
		if got := [3]string{string(status.Ready.Status), status.Ready.Reason, status.Dropping.Reason}; got != want {
			t.Errorf("Ready, its reason and that of Dropping are %q, want %q", got, want)
		}
	}
}
