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
	"github.com/sallyport/sallyport/snat"
)

// tenantsView has the routes of a word such as "shop2,crm1", each with that address of the block. The route "shop" selects the
// pod, "all" permits every namespace, and any other route permits only the namespace of its name. "crm-new" permits that of
// "crm" by the same selector, and "crm-alt" by another.
func tenantsView(word string, pod, vip netip.Addr) (cluster.Snapshot, cluster.Plan) {
	snap := cluster.Snapshot{
		Nodes: []cluster.Node{{Name: "n1", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.1")}}},
		Pods: []cluster.Pod{
			{Namespace: "shop", Name: "web", Node: "n1", Addrs: []netip.Addr{pod}, Annotation: "shop", Annotated: true},
		},
	}
	for _, name := range []string{"shop", "crm", "erp"} {
		labels := map[string]string{"tenant": name, "team": name}
		snap.Namespaces = append(snap.Namespaces, cluster.Namespace{Name: name, Labels: labels})
	}
	for route := range strings.SplitSeq(word, ",") {
		name, number := route[:len(route)-1], route[len(route)-1:]
		r := cluster.Route{
			Name: name, VIPs: []netip.Addr{netip.MustParseAddr("198.19.0." + number)},
			Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
		}
		if tenant, variant, _ := strings.Cut(name, "-"); variant == "alt" {
			r.NamespaceSelector.MatchLabels = map[string]string{"team": tenant}
		} else if name != "all" {
			r.NamespaceSelector.MatchLabels = map[string]string{"tenant": tenant}
		}
		snap.Routes = append(snap.Routes, r)
	}
	snap = snap.WithBlocks(cluster.Blocks{vip: netip.MustParsePrefix("198.19.0.0/28")})
	plan, _ := cluster.Build(snap, []netip.Addr{vip})
	return snap, plan
}

// Each word is a view, as in tenantsView, or lets an hour pass. The connection is the route shop's, and has address 1. The
// verdict is that of the last view.
func TestAnAddressThatPassesToAnotherTenantLosesItsConnections(t *testing.T) {
	synctest.Test(t, addressesPass)
}

func addressesPass(t *testing.T) {
	pod, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.5")
	vip := netip.MustParseAddr("192.0.2.10")
	for name, c := range map[string]struct {
		steps string
		want  verdict
	}{
		"a new route takes it":           {"shop1 shop2 hour shop2,crm1", evict},
		"two tenants swap":               {"shop1,crm2 shop2,crm1", evict},
		"the new tenant's edit is first": {"shop1 shop1,crm1 shop2,crm1", evict},
		"it was shared until then":       {"shop1,crm1 shop2,crm1 shop2,erp1", evict},
		"the gateway was down":           {"saved:shop1 shop2,crm1", evict},
		"it was shared when saved":       {"saved:shop1,crm1 shop2,crm1", keep},
		"no route has it":                {"shop1 shop2,crm3", keep},
		"another tenant joins":           {"shop1 shop1,crm1", keep},
		"the new route permits the pod":  {"shop1 shop2,all1", keep},
		"one of two new routes does":     {"shop1 shop2,crm1,all1", keep},
		"it leaves a shared address":     {"shop1 shop1,crm1 hour shop2,crm1", keep},
		"it was shared at the start":     {"shop1,crm1 shop2,crm1", keep},
		"the start is after the edit":    {"shop2,crm1", keep},
		"the other sharer is renamed":    {"shop1,crm1 shop2,crm1 shop2,crm1,crm-new1 shop2,crm-new1", keep},
		"it is renamed in one step":      {"shop1,crm1 shop2,crm1 shop2,crm-new1", keep},
		"it is renamed after a pause":    {"shop1,crm1 shop2,crm1 shop2 shop2,crm-new1", keep},
		"it is renamed while down":       {"saved:shop2,crm1 shop2,crm-new1", keep},
		"its selector is reworded too":   {"shop1,crm1 shop2,crm1 shop2,crm-alt1", keep},
		"the new tenant is renamed":      {"shop1 shop1,crm1 shop2,crm-new1", evict},
		"tenants without namespaces":     {"shop1,old1 shop2,old1 shop2,next1", evict},
		"the other sharer returns":       {"shop1,crm1 shop2,crm1 shop2 shop2,crm1", keep},
	} {
		s, got := newSweeper(51, []netip.Addr{vip}), keep
		for step := range strings.FieldsSeq(c.steps) {
			if step == "hour" {
				time.Sleep(time.Hour)
				continue
			}
			routes, isSaved := strings.CutPrefix(step, "saved:")
			snap, plan := tenantsView(routes, pod, vip)
			if isSaved {
				s.Resume(snap, s.live)
				continue
			}
			s.accumulate(snap, plan)
			out := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, SrcPort: 40000, Dst: partner, DstPort: 443}
			_, route, _ := plan.RouteFrom(pod, cluster.Packet{Dst: partner, Protocol: cluster.TCP, Port: 443})
			e := conntrack.Entry{
				Original: out, Reply: out.Inverse(), Zone: 51, Mark: snat.WithRoute(0, route.ID), Status: conntrack.SeenReply,
			}
			e.Reply.Dst = netip.MustParseAddr("198.19.0.1")
			if got = keep; s.change.concernsAllPods() {
				got, _ = s.change.verdictFunc()(&e)
			}
			s.change.Before, s.change.Former, s.markedRoutes = plan, cluster.Owners{}, plan.Routes
			s.change.Search, s.change.MayRevoke, s.searches = false, false, 2
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}
