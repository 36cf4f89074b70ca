package search

import (
	"log/slog"
	"net/netip"
	"os/exec"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/leaks"
	"github.com/sallyport/sallyport/agent/sweep"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

var (
	watchedPod  = netip.MustParseAddr("10.244.1.10")
	testedMarks = tunnel.DefaultConfig().Marks
	steeredMark = testedMarks.Value(1)
)

// anyMark is the ctmark.Reader of a node without other software.
func anyMark(e *conntrack.Entry) uint32 { return e.Mark & testedMarks.Mask }

// watchedNode searches a real conntrack table for one selected pod.
type watchedNode struct {
	*Searcher
	t      *testing.T
	port   uint16
	hidden bool
	dumps  int // of the last search
}

func newWatchedNode(t *testing.T) *watchedNode {
	netns.Test(t)
	log := slog.New(slog.DiscardHandler)
	n := &watchedNode{t: t}
	old := n.open("192.0.2.99", 0) // it has no event, so only a dump shows it
	countDumps := func(e *conntrack.Entry) {
		if e.Original == old.Original {
			n.dumps++
		}
	}
	n.Searcher = New(Config{
		Config: leaks.Config{StartedWithoutRules: true, Booted: time.Now()},
		Marks:  testedMarks, MarkOf: anyMark, PodOf: (*conntrack.Entry).Pod,
		EventsHidden: func() bool { return n.hidden }, Observers: []func(*conntrack.Entry){countDumps}, Log: log,
	})
	t.Cleanup(n.Close)
	n.route("203.0.113.0/25")
	n.open("192.0.2.99", 0)
	n.finds("the start", 0, 1)
	return n
}

func (n *watchedNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *watchedNode) route(cidr string) {
	snap := cluster.Snapshot{
		Routes: []cluster.Route{{Name: "a", Created: time.Unix(1, 0), VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []cluster.Destination{{CIDR: netip.MustParsePrefix(cidr)}}}},
		Pods:   []cluster.Pod{{Namespace: "shop", Name: "web", UID: "1", Addrs: []netip.Addr{watchedPod}, Annotation: "a", Annotated: true}},
	}
	plan, _ := cluster.Build(snap, nil)
	n.Expect(leaks.View{Snapshot: snap, Plan: plan, Live: true})
	n.SetApplied(true)
	n.must(n.Search(sweep.Scope{Pods: plan.PodAddrs()})) // as the sweep after an apply
}

// open creates the entry of a connection that has been idle for days.
func (n *watchedNode) open(to string, mark uint32) conntrack.Entry {
	n.port++
	o := conntrack.Tuple{Protocol: unix.IPPROTO_TCP, Src: watchedPod, SrcPort: n.port, Dst: netip.MustParseAddr(to), DstPort: 443}
	e := conntrack.Entry{Original: o, Mark: mark, Timeout: time.Hour, Status: conntrack.SeenReply, TCPState: conntrack.TCPEstablished}
	e.Reply = e.Original.Inverse()
	n.must(conntrack.Insert(e))
	return e
}

// finds searches, and checks the total of leaks and the search's dumps.
func (n *watchedNode) finds(what string, total uint64, dumps int) {
	n.t.Helper()
	n.dumps = 0
	n.must(n.Search(sweep.Scope{}))
	if _, got := n.Reports(); got != total || n.dumps != dumps {
		n.t.Errorf("%s: %d leaks and %d dumps, want %d and %d", what, got, n.dumps, total, dumps)
	}
}

func TestEventsShowLeaksWithoutADump(t *testing.T) {
	n := newWatchedNode(t)
	n.route("203.0.113.0/25")
	n.open("203.0.113.5", steeredMark)
	n.finds("steady operation", 0, 0)
	n.open("203.0.113.5", 0)
	n.must(conntrack.Delete(n.open("203.0.113.5", 0)))
	n.finds("an open and a reset connection", 2, 0)
	n.finds("steady again", 2, 0)
}

func TestLeaksWithoutEventsAreFoundByADump(t *testing.T) {
	for what, leak := range map[string]func(*watchedNode){
		"events are off": func(n *watchedNode) {
			n.must(exec.Command("sysctl", "-w", "net.netfilter.nf_conntrack_events=0").Run())
			n.open("203.0.113.5", 0)
		},
		"a rule suppresses some events": func(n *watchedNode) {
			n.hidden = true
			n.open("203.0.113.5", 0)
			n.suspects.newEntries.Drain(func(*conntrack.Entry) {}) // no rule applies to an entry that netlink creates
		},
		"a lost ct mark": func(n *watchedNode) {
			e := n.open("203.0.113.5", steeredMark)
			n.finds("while it is steered", 0, 0)
			n.must(conntrack.Update(conntrack.Entry{Original: e.Original, Mark: 1}))
		},
	} {
		t.Run(what, func(t *testing.T) {
			n := newWatchedNode(t)
			leak(n)
			n.finds(what, 1, 1)
		})
	}
}

func TestAConnectionFromBeforeItsDestinationNeverBecomesALeak(t *testing.T) {
	n := newWatchedNode(t)
	n.open("203.0.113.200", 0)
	n.finds("outside the route", 0, 0)
	n.route("203.0.113.0/24")
	n.finds("a wider route", 0, 0)
	if present, _, err := n.suspects.read(sweep.Scope{}); err != nil || len(present) != 1 {
		t.Errorf("the next search gets %d suspects, so the verdict is forgotten: %v", len(present), err)
	}
	n.suspects.watched.SetIncomplete()
	n.finds("a later dump", 0, 1)
}

func TestObserversSeeNewConnectionsAndSeeThemAgainLater(t *testing.T) {
	n := newWatchedNode(t)
	var seen conntrack.Entry
	n.suspects.observers = append(n.suspects.observers, func(e *conntrack.Entry) { seen = *e })
	e := n.open("203.0.113.5", steeredMark)
	if n.drain(); seen.Original != e.Original {
		t.Errorf("the event shows %s, want %s", seen.Original, e.Original)
	}
	n.must(conntrack.Update(conntrack.Entry{Original: e.Original, Timeout: 200 * time.Second}))
	if n.finds("steady operation", 0, 0); seen.Timeout > 200*time.Second {
		t.Errorf("the sample shows a timeout of %s", seen.Timeout)
	}
}
