package lab

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestRoutedLabDeliversAVIPOnlyByItsRoute(t *testing.T) {
	for _, two := range []bool{false, true} {
		t.Run(fmt.Sprintf("two uplinks %t", two), func(t *testing.T) {
			vips := []netip.Addr{vip, Twin(vip)}
			l := Test(t, Options{Prefix: "spltq", Routed: true, TwoUplinks: two, Nodes: 2, PodsPerNode: 1, VIPs: vips, Everyday: true})
			succeeds := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			pings := func(from string, to netip.Addr) {
				t.Helper()
				await.Until(t, func() error { _, err := l.Exec(from, "ping", "-c1", "-W1", to.String()); return err })
			}
			watch, err := l.WatchSource()
			succeeds(err)
			for _, v := range vips {
				pings("pod-1-1", inFamilyOf(v, host(PodCIDR(2), firstPod)))
				pings("n1", inFamilyOf(v, l.NodeIP(2)))
				for j := 1; j <= 2; j++ { // both have the address, so only the route decides
					_, err := l.Exec(NodeName(j), "ip", "address", "add", v.String(), "dev", "lo")
					succeeds(err)
				}
				for _, j := range []int{1, 2, 1} {
					succeeds(l.RouteVIP(v, j))
					pings(PartnerHost, v)
				}
			}
			watch.Stop()
			answers, err := l.WatchARP(time.Millisecond)
			succeeds(err)
			await.Until(t, func() error { return onlyIf(len(answers.Proven()) > 0) }) // two nodes have the address
			answers.Stop()
			for _, v := range vips {
				if got := watch.Senders(v); !slices.Equal(got, []int{1, 2, 1}) {
					t.Errorf("%s was answered by nodes %v, want 1, 2, 1", v, got)
				}
			}

			succeeds(l.Reboot(1))
			l.FollowHolder(time.Millisecond)
			for _, v := range vips {
				pings(PartnerHost, v)
				if j, err := l.RoutedTo(v); j != 2 {
					t.Errorf("%s is routed to node %d (%v), and only node 2 has it", v, j, err)
				}
			}
			if two {
				succeeds(l.CutUplink(2, "eth0"))
				pings("n1", l.NodeIP(2))
				pings("n1", Twin(l.NodeIP(2)))
			}
			succeeds(l.Isolate())
			if _, err := l.Exec("n1", "ping", "-c1", "-W0.1", l.NodeIP(2).String()); err == nil {
				t.Error("a ping crossed the partition")
			}
			succeeds(l.Heal())
			pings("n1", l.NodeIP(2))
		})
	}
}
