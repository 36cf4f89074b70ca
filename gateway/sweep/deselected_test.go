package sweep

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/snat"
)

// Each word is a view with the pod's annotation. The routes a and b have the connection's VIP, and c has another. "half" lets half
// of the grace pass. At "opens", the kernel gets the connection of route a. After "saved", the views come from disk.
func TestAConnectionEndsAfterTheGraceOfItsPod(t *testing.T) { synctest.Test(t, gracesEnd) }

func gracesEnd(t *testing.T) {
	netns.Test(t)
	pod, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.5")
	vips := []netip.Addr{netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")}
	to := []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}}
	view := func(annotation string) (cluster.Snapshot, cluster.Plan) {
		snap := cluster.Snapshot{
			Nodes: []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
			Routes: []cluster.Route{
				{Name: "a", VIPs: vips[:1], Destinations: to}, {Name: "b", VIPs: vips[:1], Destinations: to},
				{Name: "c", VIPs: vips[1:], Destinations: to},
			},
			Pods: []cluster.Pod{{Name: "web", Node: "n1", Addrs: []netip.Addr{pod}, Annotation: annotation, Annotated: annotation != "none"}},
		}
		plan, _ := cluster.Build(snap, vips)
		return snap, plan
	}
	zone := uint16(50)
	for steps, stays := range map[string]bool{
		"opens a half half none half":          true,
		"opens a half half none half half":     false,
		"opens a half half c half half":        false,
		"opens a none half a half half half":   true,
		"opens a none half a none half":        true,
		"opens a b half half half":             true,
		"opens a none half b none half":        true,
		"opens a none half b none half half":   false,
		"opens none half":                      true,
		"opens none half half":                 false,
		"none opens half half half half":       false,
		"saved opens none half half half half": true,
		"opens a none half c none c half":      false,
	} {
		zone++
		s, annotation := newSweeper(zone, vips), ""
		for step := range strings.FieldsSeq(steps) {
			switch step {
			case "saved":
				s.Resume(cluster.Snapshot{}, func() bool { return false })
				continue
			case "opens":
				_, plan := view("a")
				out := conntrack.Tuple{Protocol: unix.IPPROTO_UDP, Src: pod, SrcPort: 40000, Dst: partner, DstPort: 443}
				e := conntrack.Entry{Original: out, Reply: out.Inverse(), Zone: zone, Status: conntrack.SeenReply, Timeout: time.Hour}
				e.Reply.Dst = vips[0]
				e.Mark = snat.WithRoute(0, plan.Routes[0].ID)
				if err := conntrack.Insert(e); err != nil {
					t.Fatal(err)
				}
				continue
			case "half":
				time.Sleep(deselectionGrace / 2)
			default:
				annotation = step
			}
			if err := s.Update(view(annotation)); err != nil {
				t.Fatal(err)
			}
		}
		left, err := conntrack.Filter{Zone: zone}.Dump(func(*conntrack.Entry) bool { return true })
		if err != nil || (len(left) == 1) != stays {
			t.Errorf("%s: %d entries are left: %v", steps, len(left), err)
		}
	}
}

func TestOnlyALivePodsGraceCausesAnApply(t *testing.T) {
	for _, deleted := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			addr := netip.MustParseAddr("10.244.1.10")
			owners := cluster.OwnersOf([]cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{addr}}})
			routes := []cluster.PlannedRoute{{Name: "payments"}}
			applies := make(chan struct{}, 1)
			s := &Sweeper{reapply: func() { applies <- struct{}{} }, change: Change{
				Owners: owners, Former: cluster.Owners{}, Deselected: cluster.Deselections{}, Now: time.Now(),
				Before: cluster.Plan{Routes: routes, Pods: []cluster.PlannedPod{{Addr: addr, Routes: []int{0}}}},
				After:  cluster.Plan{Routes: routes},
			}}
			if deleted {
				s.change.Former = owners
				s.change.Owners = cluster.Owners{}
			}
			s.followDeselections()
			time.Sleep(2 * deselectionGrace)
			if applied := len(applies) > 0; applied == deleted {
				t.Errorf("the pod is deleted: %t; the end of its grace causes an apply: %t", deleted, applied)
			}
		})
	}
}
