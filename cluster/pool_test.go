package cluster

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/internal/inet"
)

func poolOf(first string, n int) (r PlannedRoute) {
	for a := addr(first); len(r.VIPs) < n; a = a.Next() {
		r.VIPs = append(r.VIPs, a)
	}
	return r
}

func TestAddingAVIPMovesOnlyThePodsThatGoToIt(t *testing.T) {
	const pods = 4000
	for _, first := range []string{"192.0.2.16", "2001:db8:2::16"} {
		for n := 2; n <= 16; n++ {
			before, after, reversed := poolOf(first, n-1), poolOf(first, n), poolOf(first, n)
			slices.Reverse(reversed.VIPs)
			count := map[netip.Addr]int{}
			for i := range pods {
				name := fmt.Sprint("web-", i)
				vip := after.VIPOf("shop", name)
				if was := before.VIPOf("shop", name); vip != was && vip != after.VIPs[n-1] {
					t.Fatalf("%s moves from %s to %s when %s is added", name, was, vip, after.VIPs[n-1])
				}
				if other := reversed.VIPOf("shop", name); other != vip {
					t.Fatalf("%s has %s, but %s if the list is reversed", name, vip, other)
				}
				count[vip]++
			}
			for _, vip := range after.VIPs {
				if share := float64(count[vip]*n) / pods; share < 0.75 || share > 1.25 {
					t.Errorf("%s of %d VIPs has %d of %d pods", vip, n, count[vip], pods)
				}
			}
		}
	}
}

// Partners may know a pod by its VIP, so an upgrade must not change the choice.
func TestTheChoiceOfAVIPNeverChanges(t *testing.T) {
	var got []int
	for _, first := range []string{"192.0.2.0", "2001:db8:2::"} {
		for i := range 6 {
			got = append(got, int(poolOf(first, 16).VIPOf("shop", fmt.Sprint("web-", i)).As16()[15]))
		}
	}
	if want := "[11 12 14 9 14 11 15 4 7 5 7 6]"; fmt.Sprint(got) != want {
		t.Errorf("last bytes %v, want %s", got, want)
	}
}

func TestANodeClassifiesAPodByItsOwnVIP(t *testing.T) {
	pool := poolOf("192.0.2.16", 3)
	pool.Name = "pool"
	plan := Plan{Routes: []PlannedRoute{{Name: "six", VIPs: []netip.Addr{addr("2001:db8:2::10")}}, pool, {Name: "one", VIPs: []netip.Addr{addr("192.0.2.10")}}}}
	shared := []int{0, 1, 2}
	for i := range 20 {
		plan.Pods = append(plan.Pods, PlannedPod{Addr: netip.AddrFrom4([4]byte{10, 244, 1, byte(i)}), Namespace: "shop", Name: fmt.Sprint("web-", i), Routes: shared})
	}
	chosen := plan.Of(inet.IPv4).WithChosenVIPs()
	for _, pod := range chosen.Pods {
		var got []string
		for _, r := range pod.Routes {
			got = append(got, fmt.Sprint(chosen.Routes[r].Name, chosen.Routes[r].VIPs))
		}
		if want := []string{"six[]", fmt.Sprintf("pool[%s]", pool.VIPOf("shop", pod.Name)), "one[192.0.2.10]"}; !slices.Equal(got, want) {
			t.Errorf("%s has %v, want %v", pod.Name, got, want)
		}
	}
}

func TestAnUnknownVIPOfAPoolComesWithTheFreeOnes(t *testing.T) {
	known := slices.Concat(poolOf("192.0.2.16", 3).VIPs, poolOf("2001:db8:2::10", 1).VIPs)
	_, found := Build(Snapshot{Routes: []Route{{Name: "crawler", VIPs: []netip.Addr{known[0], addr("192.0.2.30")}}}}, known)
	wantProblems(t, found, "EgressRoute crawler: spec.vips: no gateway holds 192.0.2.30, so the traffic of the pods that use it is dropped: "+
		"add it to the gateways' --vip, or correct spec.vips (free VIPs: 192.0.2.17, 192.0.2.18)")
}
