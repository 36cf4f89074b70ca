package sweep

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/sweep/verdict"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
)

var (
	testedMarks    = tunnel.DefaultConfig().Marks
	pod, partner   = netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.5")
	oldVIP, newVIP = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func established(e *conntrack.Entry) {
	e.Status = conntrack.SeenReply
	e.TCPState = conntrack.TCPEstablished
}

func throughService(e *conntrack.Entry) { e.Original.Dst = netip.MustParseAddr("10.96.0.5") }

func to(addr string) func(*conntrack.Entry) {
	return func(e *conntrack.Entry) {
		e.Original.Dst = netip.MustParseAddr(addr)
		e.Reply = e.Original.Inverse()
	}
}

// open creates the entry of a connect that has had no answer.
func open(t *testing.T, port uint16, mark uint32, changes ...func(*conntrack.Entry)) conntrack.Entry {
	const synSent = 1
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: pod, SrcPort: port, Dst: partner, DstPort: 443}
	e := conntrack.Entry{Original: o, Reply: o.Inverse(), Mark: mark, Timeout: time.Hour, TCPState: synSent}
	for _, change := range changes {
		change(&e)
	}
	must(t, conntrack.Insert(e))
	return e
}

func answer(t *testing.T, e conntrack.Entry) {
	established(&e)
	must(t, conntrack.Update(e))
}

// stateOf says what the pod's next packet will meet.
func stateOf(t *testing.T, e conntrack.Entry) string {
	state := "no entry"
	must(t, conntrack.LookUp([]conntrack.Tuple{e.Original}, func(now *conntrack.Entry) {
		switch {
		case now.Mark == e.Mark && now.Reply == e.Reply:
			state = "its entry"
		case now.Mark == steer.ResetMark(testedMarks).Value:
			state = "a reset"
		default:
			state = fmt.Sprintf("%+v", *now)
		}
	}))
	return state
}

func TestAConnectHasTimeForItsAnswerAfterAnEdit(t *testing.T) {
	oldMark := testedMarks.Value(1)
	policyRoutes := []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: oldVIP}, Mark: oldMark}, {Remote: tunnel.Remote{VIP: newVIP}, Mark: testedMarks.Value(2)}}
	netns.Test(t)
	marks := &ctmark.Marks{Layout: testedMarks}
	s := New(Config{Marks: marks, Reapply: func() {}, Log: slog.New(slog.DiscardHandler), Dump: func(scope Scope) error {
		_, err := conntrack.Filter{Sources: scope.Pods}.Forget(scope.Stale)
		return err
	}}, cluster.Plan{})
	apply := func(vip netip.Addr, cidr string) {
		snap := cluster.Snapshot{
			Routes: []cluster.Route{{Name: "a", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}}},
			Pods:   []cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{pod}, Annotation: "a", Annotated: true}},
		}
		plan, _ := cluster.Build(snap, nil)
		marks.AddView(ctmark.View{Snapshot: snap, Plan: plan}, policyRoutes)
		must(t, s.Sweep(View{Snapshot: snap, Plan: plan, PolicyRoutes: policyRoutes}))
	}
	apply(oldVIP, "203.0.113.0/25")
	connects := []struct {
		name     string
		entry    conntrack.Entry
		answered bool
		want     string
	}{
		{"answered by the old VIP", open(t, 1, oldMark), true, "its entry"},
		{"refused at the old VIP", open(t, 2, oldMark), false, "a reset"},
		{"refused at the old VIP, through a Service", open(t, 3, oldMark, throughService), false, "a reset"},
		{"answered at the node's IP", open(t, 4, 0, to("203.0.113.200")), true, "its entry"},
		{"unanswered at the node's IP", open(t, 5, 0, to("203.0.113.200")), false, "no entry"},
		{"outside the route", open(t, 6, 0, to("198.51.100.1")), false, "its entry"},
	}
	apply(newVIP, "203.0.113.0/24")
	for _, c := range connects {
		if got := stateOf(t, c.entry); got != "its entry" {
			t.Fatalf("%s: the connect meets %s at once", c.name, got)
		}
		if c.answered {
			answer(t, c.entry)
		}
	}
	s.staleConnects[0].due = time.Now()
	apply(newVIP, "203.0.113.0/24")
	for _, c := range connects {
		if got := stateOf(t, c.entry); got != c.want {
			t.Errorf("%s: the connect meets %s, want %s", c.name, got, c.want)
		}
	}
}

func TestASweepFollowsDeletedRoutesAndPods(t *testing.T) {
	netns.Test(t)
	mark := testedMarks.Value(1)
	policyRoutes := []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: oldVIP}, Mark: mark}}
	marks := &ctmark.Marks{Layout: testedMarks}
	prompted := make(chan []conntrack.Entry, 1)
	s := New(Config{
		Marks: marks, Reapply: func() {}, Log: slog.New(slog.DiscardHandler),
		Prompt: func(_ context.Context, open []conntrack.Entry) error {
			prompted <- open
			return nil
		},
		Dump: func(scope Scope) error {
			_, err := conntrack.Filter{}.Forget(func(e *conntrack.Entry) bool {
				return (scope.Everything || slices.Contains(scope.Pods, e.Original.Src)) && scope.Stale(e)
			})
			return err
		},
	}, cluster.Plan{})
	view := func(route, cidr, uid string) View {
		snap := cluster.Snapshot{
			Routes: []cluster.Route{{Name: route, VIPs: []netip.Addr{oldVIP}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}}},
			Pods:   []cluster.Pod{{Namespace: "shop", Name: "web", UID: uid, Addrs: []netip.Addr{pod}, Annotation: route, Annotated: true}},
		}
		plan, _ := cluster.Build(snap, nil)
		marks.AddView(ctmark.View{Snapshot: snap, Plan: plan}, policyRoutes)
		return View{Snapshot: snap, Plan: plan, PolicyRoutes: policyRoutes}
	}
	before, after := view("a", "203.0.113.0/24", "1"), view("b", "203.0.113.0/25", "1")
	must(t, s.Sweep(before))
	adopted := open(t, 1, mark, established)
	orphan := open(t, 2, mark, established, to("203.0.113.200"))
	s.change.Routes.RecordPlan(after.Plan, time.Now().Add(-verdict.DeletionGrace))
	s.change.Before = after.Plan // as after the sweep at the start of the grace
	must(t, s.Sweep(after))
	if got := stateOf(t, orphan); got != "a reset" {
		t.Errorf("the connection without a route meets %s", got)
	}
	if len(s.toRecover) != 1 {
		t.Fatalf("%d rounds of prompts wait for the holder, want one", len(s.toRecover))
	}
	s.toRecover[0].due = time.Now()
	must(t, s.Sweep(after))
	if got := await.From(t, prompted); len(got) != 1 || got[0].Original != adopted.Original {
		t.Errorf("the prompts go to %+v, want only %s", got, adopted.Original)
	}
	must(t, s.Sweep(view("b", "203.0.113.0/25", "2")))
	if got := stateOf(t, adopted); got != "no entry" {
		t.Errorf("the next pod with the address meets %s", got)
	}
}

func TestTheHolderDecidesWhatTheHistoryCannot(t *testing.T) {
	netns.Test(t)
	mark := testedMarks.Value(1)
	policyRoutes := []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: oldVIP}, Mark: mark}}
	marks := &ctmark.Marks{Layout: testedMarks}
	// No route that the agent has seen has the first two destinations.
	listed, orphan := open(t, 1, mark, established, to("198.51.100.1")), open(t, 2, mark, established, to("198.51.100.2"))
	spent, spentAndListed := open(t, 3, mark, established), open(t, 4, mark, established)
	for range 2 {
		must(t, conntrack.LookUp([]conntrack.Tuple{spent.Original, spentAndListed.Original}, func(e *conntrack.Entry) {
			must(t, conntrack.CountPrompts([]conntrack.Entry{*e}))
		}))
	}
	prompted, asked := make(chan []conntrack.Entry, 1), make(chan bool, 1)
	s := New(Config{
		Marks: marks, Reapply: func() {}, Log: slog.New(slog.DiscardHandler),
		Prompt: func(_ context.Context, open []conntrack.Entry) error {
			prompted <- open
			return nil
		},
		MissingAtHolder: func(_ context.Context, vip netip.Addr, open []conntrack.Entry) []conntrack.Tuple {
			asked <- vip == oldVIP && len(open) == 4
			return []conntrack.Tuple{orphan.Original, spent.Original}
		},
		Dump: func(scope Scope) error {
			_, err := conntrack.Filter{}.Forget(scope.Stale)
			return err
		},
	}, cluster.Plan{})
	view := func(route string) View {
		snap := cluster.Snapshot{
			Routes: []cluster.Route{{Name: route, VIPs: []netip.Addr{oldVIP}, Destinations: []cluster.Destination{{CIDR: netip.PrefixFrom(partner, 32)}}}},
			Pods:   []cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{pod}, Annotation: route, Annotated: true}},
		}
		plan, _ := cluster.Build(snap, nil)
		marks.AddView(ctmark.View{Snapshot: snap, Plan: plan}, policyRoutes)
		return View{Snapshot: snap, Plan: plan, PolicyRoutes: policyRoutes}
	}
	before, after := view("a"), view("b")
	must(t, s.Sweep(before))
	s.change.Routes.RecordPlan(after.Plan, time.Now().Add(-verdict.DeletionGrace))
	must(t, s.Sweep(after))
	if len(s.toRecover) != 1 {
		t.Fatalf("%d batches wait for the holder, want one", len(s.toRecover))
	}
	s.toRecover[0].due = time.Now()
	must(t, s.Sweep(after))
	if !await.From(t, asked) {
		t.Error("the old VIP's holder is not asked about all four connections")
	}
	await.True(t, "the connection without a route meets a reset", func() bool {
		must(t, s.Sweep(after))
		return stateOf(t, orphan) == "a reset"
	})
	var got []conntrack.Entry
	await.True(t, "a connection is prompted", func() bool {
		must(t, s.Sweep(after))
		select {
		case got = <-prompted:
		default:
		}
		return got != nil
	})
	if len(got) != 1 || got[0].Original != spent.Original {
		t.Errorf("the prompts go to %+v, want only %s", got, spent.Original)
	}
	if got := stateOf(t, listed); got != "its entry" {
		t.Errorf("the connection that the holder has meets %s", got)
	}
}

func TestAHandshakeThatCompletesBeforeItsDeletionIsReset(t *testing.T) {
	netns.Test(t)
	read := []conntrack.Entry{open(t, 1, 0), open(t, 2, 0, throughService)}
	for _, e := range read {
		answer(t, e)
	}
	must(t, End(testedMarks, read, never, slog.New(slog.DiscardHandler)))
	for _, e := range read {
		if got := stateOf(t, e); got != "a reset" {
			t.Errorf("%s meets %s", e.Original, got)
		}
	}
}

func TestAConnectionEndsWithItsNamespacesPermission(t *testing.T) {
	mark := testedMarks.Value(1)
	policyRoutes := []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: oldVIP}, Mark: mark}}
	netns.Test(t)
	marks := &ctmark.Marks{Layout: testedMarks}
	s := New(Config{Marks: marks, Reapply: func() {}, Log: slog.New(slog.DiscardHandler), Dump: func(scope Scope) error {
		_, err := conntrack.Filter{}.Forget(func(e *conntrack.Entry) bool { return (scope.Everything || len(scope.Pods) > 0) && scope.Stale(e) })
		return err
	}}, cluster.Plan{})
	paying := map[string]string{"paying": "yes"}
	apply := func(annotation string, labels map[string]string) {
		snap := cluster.Snapshot{
			Routes: []cluster.Route{{
				Name: "a", VIPs: []netip.Addr{oldVIP}, NamespaceSelector: cluster.Selector{MatchLabels: paying},
				Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
			}},
			Namespaces: []cluster.Namespace{{Name: "shop", Labels: labels}},
			Pods:       []cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{pod}, Annotation: annotation, Annotated: true}},
		}
		plan, _ := cluster.Build(snap, nil)
		marks.AddView(ctmark.View{Snapshot: snap, Plan: plan}, policyRoutes)
		must(t, s.Sweep(View{Snapshot: snap, Plan: plan, PolicyRoutes: policyRoutes}))
	}
	apply("a", paying)
	connection := open(t, 1, mark)
	answer(t, connection)
	if apply("", paying); stateOf(t, connection) != "its entry" {
		t.Errorf("without its selection, the connection meets %s", stateOf(t, connection))
	}
	if apply("", nil); stateOf(t, connection) != "a reset" {
		t.Errorf("without its permission, the connection meets %s", stateOf(t, connection))
	}
}
