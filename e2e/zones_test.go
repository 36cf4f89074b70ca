package e2e

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestPodsUseTheVIPOfTheirZoneAndAFailoverChangesNoSource(t *testing.T) {
	t.Parallel()
	pool := vipsFrom(theVIP, 3)
	w := newWorld(t, lab.Options{
		Routed: true, Everyday: true, VIPs: pool, Spread: 2 * time.Second,
		VIPZones:  map[netip.Addr]string{pool[0]: "c", pool[1]: "a", pool[2]: "b"},
		NodeZones: map[string]string{"n1": "a", "n2": "b", "n3": "c", "n4": "a"},
	})
	vipOfNode := map[int]netip.Addr{1: pool[1], 2: pool[2], 3: pool[0], 4: pool[1]}
	w.must(w.Manifests.WriteRoute("payments", poolSpec(pool, "")))
	pods := map[string]netip.Addr{}
	for j, vip := range vipOfNode { // without zones, each of these pods would use another VIP
		other := pool[(slices.Index(pool, vip)+1)%len(pool)]
		pods[w.podWith(fmt.Sprint("web", j), j, other, pool)] = vip
	}
	keepTheirVIPs := func() {
		t.Helper()
		for pod, vip := range pods {
			w.sees(pod, partner, vip)
		}
	}
	atHome := func() error {
		for _, j := range w.Options.GatewayNodes {
			if holders, err := w.Holders(vipOfNode[j]); !slices.Equal(holders, []int{j}) {
				return fmt.Errorf("nodes %v (%v) hold the VIP of n%d's zone", holders, err, j)
			}
		}
		return nil
	}
	w.FollowHolder(0)
	w.begin()
	keepTheirVIPs()
	w.await(atHome)
	var streams []*lab.Stream
	for pod := range pods {
		s, err := w.StartStream(pod, partner, pace)
		w.must(err)
		streams = append(streams, s)
	}
	w.allInStep()

	w.must(w.gateway(1).Kill())
	keepTheirVIPs()
	_, err := w.StartGateway(1)
	w.must(err)
	w.await(func() error { // the dead gateway's node may still have the address
		if v := w.status(lab.Gateway, 1).VIPs[1]; !v.Held {
			return fmt.Errorf("n1 has not got %s back", v.Addr)
		}
		return atHome()
	})
	keepTheirVIPs()
	w.survive(streams)
	w.noLeak()
	for _, p := range w.status(lab.Gateway, 2).Pods {
		if want, is := pods[p.Name]; is && p.Addr.Is4() && p.VIPs["payments"] != want {
			t.Errorf("a gateway's status gives %s the VIP %s, want %s", p.Name, p.VIPs["payments"], want)
		}
	}
}
