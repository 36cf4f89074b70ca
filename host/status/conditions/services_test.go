package conditions

import (
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/sallyport/sallyport/cluster"
)

// Of the VIPs that a Service answers at, and did, the first one's holder writes; where nobody holds any of them, the lowest VIP's.
func TestOneReplicaWritesAServicesVIPs(t *testing.T) {
	gone := netip.MustParseAddr("192.0.2.99")
	for _, test := range []struct {
		name         string
		answers, has []netip.Addr
		taken        []netip.Addr // by another replica
		writes       bool
	}{
		{"a new one", []netip.Addr{lowest}, nil, nil, true},
		{"as it is", []netip.Addr{lowest}, []netip.Addr{lowest}, nil, false},
		{"another's", []netip.Addr{lowest}, nil, []netip.Addr{lowest}, false},
		{"no more", nil, []netip.Addr{other}, []netip.Addr{lowest}, true},
		{"no more, of another's", nil, []netip.Addr{other}, []netip.Addr{other}, false},
		{"of a VIP that is gone", nil, []netip.Addr{gone}, []netip.Addr{other}, true},
		{"of a VIP that is gone, and another has the lowest", nil, []netip.Addr{gone}, []netip.Addr{lowest}, false},
		{"not as it is written", []netip.Addr{lowest}, []netip.Addr{{}}, nil, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			s := sight("payments", lowest)
			for _, addr := range test.taken {
				s = taken(s, addr)
			}
			for _, addr := range test.answers {
				s.Plan.Callbacks = append(s.Plan.Callbacks, cluster.PlannedCallback{VIP: addr, Port: 443, Service: "shop/hooks"}, cluster.PlannedCallback{VIP: addr, Port: 444, Service: "shop/hooks"})
			}
			service := Service{Namespace: "shop", Name: "hooks", UID: "u", VIPs: test.has}
			var want []ServiceChange
			if test.writes {
				want = []ServiceChange{{Service: service, VIPs: test.answers}}
			}
			got, _ := Services(s, []Service{service})
			if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{}), cmpopts.EquateEmpty()); diff != "" {
				t.Error(diff)
			}
		})
	}
}
