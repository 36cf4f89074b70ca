package cluster

import (
	"net/netip"
	"slices"
	"testing"
)

func TestANodeIsBelievedOnlyAboutItsOwnNewPods(t *testing.T) {
	at := func(last byte) []netip.Addr { return []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 0, last})} }
	pods := []Pod{
		{UID: "new", Node: "n1"}, {UID: "second", Node: "n1"}, {UID: "host", Node: "n1", HostNetwork: true}, {UID: "unscheduled"},
		{UID: "running", Node: "n1", Addrs: at(1)}, {UID: "leaving", Node: "n1", Addrs: at(2), Terminating: true},
		{UID: "leaving elsewhere", Node: "n2", Addrs: at(3), Terminating: true}, {UID: "ended", Node: "n2", Addrs: at(4), Ended: true},
	}
	for name, c := range map[string]struct {
		arrivals []Arrival
		want     []ArrivalState
	}{
		"a free address":                         {[]Arrival{{"new", at(9), "n1"}}, []ArrivalState{Accepted}},
		"another node's pod":                     {[]Arrival{{"new", at(9), "n2"}}, []ArrivalState{Unconfirmed}},
		"an unknown pod":                         {[]Arrival{{"unknown", at(9), "n1"}}, []ArrivalState{Unconfirmed}},
		"a pod without a node":                   {[]Arrival{{"unscheduled", at(9), "n1"}}, []ArrivalState{Unconfirmed}},
		"a pod with an address":                  {[]Arrival{{"running", at(9), "n1"}}, []ArrivalState{Obsolete}},
		"a pod on the host's network":            {[]Arrival{{"host", at(9), "n1"}}, []ArrivalState{Obsolete}},
		"a running pod's address":                {[]Arrival{{"new", at(1), "n1"}}, []ArrivalState{Unconfirmed}},
		"a terminating pod's address":            {[]Arrival{{"new", at(2), "n1"}}, []ArrivalState{Accepted}},
		"the same, but the pod is on other node": {[]Arrival{{"new", at(3), "n1"}}, []ArrivalState{Unconfirmed}},
		"an ended pod's address":                 {[]Arrival{{"new", at(4), "n1"}}, []ArrivalState{Accepted}},
		"one address twice":                      {[]Arrival{{"new", at(9), "n1"}, {"second", at(9), "n1"}}, []ArrivalState{Accepted, Unconfirmed}},
	} {
		out, fates := WithArrivals(pods, c.arrivals)
		if !slices.Equal(fates, c.want) || pods[0].Addrs != nil {
			t.Errorf("%s: %v, want %v; the view's pod has %v", name, fates, c.want, pods[0].Addrs)
		}
		for i, p := range out {
			want := pods[i].Addrs
			if c.want[0] == Accepted && p.UID == c.arrivals[0].UID {
				want = c.arrivals[0].Addrs
			}
			if !slices.Equal(p.Addrs, want) {
				t.Errorf("%s: pod %s has %v, want %v", name, p.UID, p.Addrs, want)
			}
		}
	}
}
