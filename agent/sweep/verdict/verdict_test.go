package verdict

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

var (
	web, db        = netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11")
	partner        = netip.MustParseAddr("203.0.113.5")
	oldVIP, newVIP = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
)

const oldMark, newMark, resetMark = 1, 2, 3

// planOf reads routes such as "pay:old". Each has the partner's network and selects the pod web, unless a word says
// otherwise. Another route keeps both VIPs in use.
func planOf(routes string) cluster.Plan {
	plan := cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "others", VIPs: []netip.Addr{oldVIP, newVIP}}}}
	pod := cluster.PlannedPod{Addr: web, Name: "web"}
	for text := range strings.FieldsSeq(routes) {
		words := strings.Split(text, ":")
		r := cluster.PlannedRoute{Name: words[0], Pods: 1}
		to := cluster.Destination{CIDR: netip.MustParsePrefix("203.0.113.0/24")}
		for _, word := range words[1:] {
			switch word {
			case "old":
				r.VIPs = append(r.VIPs, oldVIP)
			case "new":
				r.VIPs = append(r.VIPs, newVIP)
			case "elsewhere":
				to.CIDR = netip.MustParsePrefix("198.51.100.0/24")
			case "narrow":
				to.CIDR = netip.PrefixFrom(partner, 32)
			case "port22":
				to.Ports = []cluster.Port{{Protocol: cluster.TCP, First: 22, Last: 22}}
			case "younger":
				r.Created = time.Unix(1, 0)
			case "unselected":
				r.Pods = 0
			}
		}
		if r.Pods > 0 {
			pod.Routes = append(pod.Routes, len(plan.Routes))
		}
		r.Destinations = []cluster.Destination{to}
		plan.Routes = append(plan.Routes, r)
	}
	if len(pod.Routes) > 0 {
		plan.Pods = append(plan.Pods, pod)
	}
	return plan
}

func ownersOf(addrs ...netip.Addr) cluster.Owners {
	var pods []cluster.Pod
	for _, a := range addrs {
		pods = append(pods, cluster.Pod{Name: a.String(), Addrs: []netip.Addr{a}})
	}
	return cluster.OwnersOf(pods)
}

// changeOf returns the last change of a sequence of views. They follow each other at once, and "wait" lets the grace pass.
// So do two of "pause". "long" is half of a deselection's grace. The agent loses its history at "restart".
func changeOf(views string) *Change {
	c := &Change{
		Owners: ownersOf(web, db), FormerOwners: cluster.Owners{}, Routes: &History{}, ResetMark: resetMark,
		PolicyRoutes: map[uint32]tunnel.PolicyRoute{oldMark: {Remote: tunnel.Remote{VIP: oldVIP}}, newMark: {Remote: tunnel.Remote{VIP: newVIP}}},
		MarkOf:       func(e *conntrack.Entry) uint32 { return e.Mark },
	}
	now := time.Unix(1, 0)
	for view := range strings.SplitSeq(views, ">") {
		c.Before = c.After
		switch strings.TrimSpace(view) {
		case "wait":
			now = now.Add(DeletionGrace)
		case "restart":
			c.Routes = &History{}
		case "long":
			now = now.Add(cluster.DeselectionGrace / 2)
		case "pause":
			now = now.Add(DeletionGrace / 2)
		default:
			c.After = planOf(view)
		}
		c.Routes.ForgetExpired()
		c.Routes.RecordPlan(c.After, now)
		c.Routes.RecordDeselections(c.After)
	}
	return c
}

func entryOf(from, to netip.Addr, protocol, state uint8, status, mark uint32) *conntrack.Entry {
	o := conntrack.Tuple{Protocol: protocol, Src: from, SrcPort: 40000, Dst: to, DstPort: 443}
	return &conntrack.Entry{Original: o, Reply: o.Inverse(), TCPState: state, Status: status, Mark: mark}
}

func TestWhatAnEditDoesToOpenConnections(t *testing.T) {
	const unsteered, synSent = 0, 1
	noWay := func(c *Change) { delete(c.PolicyRoutes, oldMark) }
	noHolder := func(c *Change) {
		c.PolicyRoutes[oldMark] = tunnel.PolicyRoute{Remote: tunnel.Remote{VIP: oldVIP}, Gone: true}
	}
	podGone := func(c *Change) {
		c.FormerOwners = ownersOf(web)
		c.Owners = ownersOf(db)
	}
	replaced := func(c *Change) { c.Replaced = map[netip.Addr]bool{web: true} }
	type fates struct{ tcp, connect, udp, unansweredUDP Verdict }
	untouched := fates{Keep, Keep, Keep, Keep}
	for _, row := range []struct {
		edit  string
		mark  uint32
		views string
		also  func(*Change)
		want  fates
	}{
		{"the VIP stays", oldMark, "pay:old > pay:old:narrow", nil, untouched},
		{"another route changes", oldMark, "pay:old b:old:elsewhere > pay:old b:new:elsewhere", nil, untouched},
		{"another route is deleted", oldMark, "pay:old b:old:elsewhere > pay:old > wait", nil, untouched},
		{"a route with another VIP is deleted", oldMark, "pay:old b:new > pay:old > wait", nil, untouched},
		{"the destination moves to a route with the same VIP", oldMark, "pay:old b:old:elsewhere > pay:old:elsewhere b:old", nil, untouched},
		{"no route has the connection", unsteered, " > pay:old:elsewhere", nil, untouched},
		{"the rules have spared the connection", unsteered, "pay:old > pay:new", nil, untouched},
		{"the connection awaits its reset", resetMark, "pay:old > > wait", nil, untouched},

		{"the pod is selected", unsteered, "pay:old:unselected > pay:old", nil, fates{Keep, Delete, Keep, Delete}},
		{"the destination is added", unsteered, "pay:old:elsewhere > pay:old", nil, fates{Keep, Delete, Keep, Delete}},

		{"the route gets another VIP", oldMark, "pay:old > pay:new", nil, fates{Keep, Reset, Keep, Delete}},
		{"a route with another VIP wins", oldMark, "pay:old > pay:old b:new:narrow", nil, fates{Keep, Reset, Keep, Delete}},
		{"the destination is removed", oldMark, "pay:old > pay:old:elsewhere", nil, fates{Keep, Reset, Keep, Delete}},
		{"the port is removed", oldMark, "pay:old > pay:old:port22", nil, fates{Keep, Reset, Keep, Delete}},
		{"the pod is no longer selected", oldMark, "pay:old > pay:old:unselected", nil, fates{Keep, Reset, Keep, Delete}},

		{"its grace is over", oldMark, "pay:old > pay:old:unselected > long > long", nil, fates{Reset, Reset, Delete, Delete}},
		{"the pod has moved to another VIP", oldMark, "pay:old > pay:old:unselected b:new > long > long", nil, fates{Reset, Reset, Delete, Delete}},
		{"the pod has moved to a route with the VIP", oldMark, "pay:old > pay:old:unselected b:old > long > long", nil, untouched},
		{"the pod is selected again", oldMark, "pay:old > pay:old:unselected > long > pay:old > long", nil, untouched},
		{
			"the pod has left its second route later", oldMark,
			"pay:old b:old > pay:old:unselected b:old > long > pay:old:unselected b:old:unselected > long", nil, fates{Keep, Reset, Keep, Delete},
		},
		{"another pod had the address before the restart", oldMark, "pay:new", replaced, fates{Delete, Delete, Delete, Delete}},
		{"another pod had the address and the VIP", oldMark, "pay:old", replaced, fates{Keep, Delete, Delete, Delete}},

		{"the route has just been deleted", oldMark, "pay:old > ", nil, untouched},
		{"the route is renamed", oldMark, "pay:old > b:old > wait", nil, fates{Prompt, Keep, Keep, Keep}},
		{"the route returns", oldMark, "pay:old > > pay:old > wait", nil, fates{Prompt, Keep, Keep, Keep}},
		{"the route has returned late, and the holder may lack it", oldMark, "pay:old > > pause > pay:old > pause", nil, untouched},
		{"the route has returned late", oldMark, "pay:old > > pause > pay:old > pause > pause", nil, fates{Prompt, Keep, Keep, Keep}},
		{"the route is replaced between two views", oldMark, "pay:old > pay:old:younger > wait", nil, fates{Prompt, Keep, Keep, Keep}},
		{"the route returns with a pool", oldMark, "pay:old > > pay:new:old > wait", nil, fates{Prompt, Keep, Keep, Keep}},
		{"another route has the destination and the VIP", oldMark, "pay:old b:old > b:old > wait", nil, fates{Prompt, Keep, Keep, Keep}},
		{"the route returned long ago", oldMark, "pay:old > > pay:old > wait > wait", nil, untouched},

		{"the route is deleted", oldMark, "pay:old > > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the VIP's last route is deleted", oldMark, "pay:old > ", noWay, fates{Reset, Reset, Delete, Delete}},
		{"the route is deleted after an edit", oldMark, "pay:old > pay:new:elsewhere > > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the route is deleted after the pod has left it", oldMark, "pay:old > pay:old:unselected > > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the route returns without the destination", oldMark, "pay:old > > pay:old:elsewhere > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the route returns with another VIP", oldMark, "pay:old > > pay:new > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the route is replaced between two views, with another VIP", oldMark, "pay:old > pay:new:younger > wait", nil, fates{Reset, Reset, Delete, Delete}},
		{"the route returns and loses to another VIP", oldMark, "pay:old > > pay:old b:new:narrow > wait", nil, fates{Reset, Reset, Delete, Delete}},

		{"the route is deleted after an edit that the history lacks", oldMark, "pay:old > pay:old:elsewhere > restart > > wait", nil, fates{Ask, Reset, Delete, Delete}},
		{"either of two routes has admitted it, and one is deleted", oldMark, "pay:old:narrow b:old > pay:new:narrow b:old > pay:new:narrow > wait", nil, fates{Ask, Reset, Delete, Delete}},
		{"another route is deleted after an edit", oldMark, "pay:old b:old:elsewhere > pay:new b:old:elsewhere > pay:new > wait", nil, fates{Keep, Reset, Keep, Delete}},

		{"the former VIP has no holder, so the rules reset TCP", oldMark, "pay:old > pay:new", noHolder, fates{Keep, Reset, Delete, Delete}},
		{"the pod is deleted", oldMark, "pay:old > pay:old:unselected", podGone, fates{Delete, Delete, Delete, Delete}},
		{"the pod is deleted, with a connection from before its route", unsteered, "pay:old > pay:old:unselected", podGone, fates{Delete, Delete, Delete, Delete}},
	} {
		c := changeOf(row.views)
		if row.also != nil {
			row.also(c)
		}
		for _, dialled := range []netip.Addr{partner, netip.MustParseAddr("10.96.0.5")} { // the second is a Service
			of := func(protocol, state uint8, status uint32) Verdict {
				e := entryOf(web, partner, protocol, state, status, row.mark)
				e.Original.Dst = dialled
				return Of(c, e)
			}
			got := fates{
				tcp: of(unix.IPPROTO_TCP, conntrack.TCPEstablished, conntrack.SeenReply), connect: of(unix.IPPROTO_TCP, synSent, 0),
				udp: of(unix.IPPROTO_UDP, 0, conntrack.SeenReply), unansweredUDP: of(unix.IPPROTO_UDP, 0, 0),
			}
			if got != row.want {
				t.Errorf("%s: %+v, want %+v, for %s", row.edit, got, row.want, dialled)
			}
		}
		if row.want != untouched && row.also == nil && !c.Routes.Due() && !slices.Contains(append(c.AffectedPods(), c.Routes.DuePods()...), web) {
			t.Errorf("%s: a sweep would not read the pod's entries", row.edit)
		}
	}
}

func TestAConnectionThatTheHolderLacks(t *testing.T) {
	for views, want := range map[string]Verdict{"pay:old": Prompt, "pay:old > pay:new": Reset, "pay:old > ": Keep} {
		if got := IfLost(changeOf(views), entryOf(web, partner, unix.IPPROTO_TCP, conntrack.TCPEstablished, conntrack.SeenReply, oldMark)); got != want {
			t.Errorf("after %q, its fate is %s, want %s", views, got, want)
		}
	}
}

func TestAViewWithoutAnEditConcernsNoPod(t *testing.T) {
	if c := changeOf("pay:old b:new:unselected > pay:old b:old:unselected"); len(c.AffectedPods()) > 0 || c.Routes.Due() {
		t.Errorf("the change concerns %v, and a deletion is due: %t", c.AffectedPods(), c.Routes.Due())
	}
}

func TestAnUnansweredCallbackOutlastsAnEdit(t *testing.T) {
	if got := Of(changeOf("pay:old > pay:new"), entryOf(partner, web, unix.IPPROTO_UDP, 0, 0, oldMark)); got != Keep {
		t.Errorf("its fate is %s", got)
	}
}

// A connection is over with its pod, whoever opened it: the partner is no pod, and was none.
func TestAConnectionIsOverWithItsPod(t *testing.T) {
	for _, former := range []cluster.Owners{ownersOf(web), nil} { // nil: the agent has started with db alone
		c := Change{Owners: ownersOf(db), FormerOwners: former}
		for pod, want := range map[netip.Addr]bool{web: true, db: false} {
			for _, e := range []*conntrack.Entry{entryOf(pod, partner, unix.IPPROTO_UDP, 0, 0, 0), entryOf(partner, pod, unix.IPPROTO_UDP, 0, 0, 0)} {
				if got := c.PodGone(e); got != want {
					t.Errorf("%s, with the former owners %v: over %t", e.Original, former, got)
				}
			}
		}
	}
}
