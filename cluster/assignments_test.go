package cluster

import (
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestTheCNIDecidesWhoHasAnAddress(t *testing.T) {
	addr := netip.MustParseAddr("10.244.1.7")
	addrs := []netip.Addr{addr}
	behind := func(i int) NodeNetwork {
		return NodeNetwork{LinkOf: map[netip.Addr]PodLink{addr: {Interface: i, Routed: true}}, Interfaces: map[int]bool{i: true}}
	}
	old, next := Pod{Name: "old", UID: "old", Addrs: addrs}, Pod{Name: "next", UID: "next"}
	for _, c := range []struct {
		name          string
		before, after NodeNetwork
		assigned      []string // UIDs, in order
		keeps         bool     // the old pod has the address
	}{
		{"another pod, on another interface", behind(1), behind(2), []string{"next"}, false},
		{"another pod, after a boot", NodeNetwork{NoPodSinceBoot: true}, behind(2), []string{"next"}, false},
		{"another pod, on a network that shows no pods", NodeNetwork{}, NodeNetwork{}, []string{"next"}, false},
		{"a new sandbox of the same pod", behind(1), behind(2), []string{"old"}, true},
		{"the same pod, after a boot", NodeNetwork{NoPodSinceBoot: true}, behind(2), []string{"old"}, true},
		{"another pod, then the same pod again", behind(1), behind(2), []string{"next", "old"}, true},
		{"a repeated ADD", behind(1), behind(1), []string{"old", "old"}, true},
		{"a static pod, which has another UID in the API", behind(1), behind(1), []string{"hash"}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var tenancy OwnerTracker
			now, pods := time.Now(), []Pod{old, next}
			tenancy.Update(pods, c.before, true, now)
			for _, uid := range c.assigned {
				tenancy.Assigned(Arrival{UID: uid, Addrs: addrs}, now)
				tenancy.Update(pods, c.after, true, now)
			}
			for _, later := range []time.Duration{0, RegainAfter, time.Hour} {
				s := tenancy.Update(pods, c.after, true, now.Add(later))
				if has := slices.Contains(s.Pods[0].Addrs, addr); has != c.keeps {
					t.Errorf("after %s the old pod has the address: %t", later, has)
				}
			}
			if n := len(tenancy.assigned.to); n > 0 {
				t.Errorf("%d assignments stay", n)
			}
		})
	}
}

func TestATerminatingPodRegainsNoAddressAtARestart(t *testing.T) {
	addrs := []netip.Addr{netip.MustParseAddr("10.244.1.7")}
	for name, c := range map[string]struct {
		saved        Pod
		owned, keeps bool
	}{
		"it has lost the address": {saved: Pod{UID: "u", Terminating: true}},
		"it still runs":           {saved: Pod{UID: "u", Terminating: true}, owned: true, keeps: true},
		"newer than the rules":    {saved: Pod{UID: "u"}, keeps: true},
		"hand-written":            {saved: Pod{Terminating: true}, keeps: true},
	} {
		var tracker OwnerTracker
		c.saved.Addrs = addrs
		tracker.Inherit([]Pod{c.saved}, func(Arrival) bool { return c.owned })
		if has := len(tracker.Update([]Pod{c.saved}, NodeNetwork{}, true, time.Now()).Pods[0].Addrs) > 0; has != c.keeps {
			t.Errorf("%s: the pod has the address: %t", name, has)
		}
	}
}
