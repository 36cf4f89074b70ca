package recorder

import (
	"log/slog"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

// Whoever began a connection, it is on record as the pod's, with the port of the VIP and the partner's own.
func TestACallbackIsThePodsThatAnswers(t *testing.T) {
	pod, vip, partner := netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("203.0.113.5")
	const service, target, caller, seen = 443, 8443, 50001, 1024 // the pod sees another port than the partner's own
	to := func(from, to netip.Addr, sport, dport uint16) conntrack.Tuple {
		return conntrack.Tuple{Src: from, Dst: to, SrcPort: sport, DstPort: dport, Protocol: 6}
	}
	anchor := netip.MustParseAddr("10.0.255.7")
	cfg := Config{Config: journal.Config{Path: t.TempDir() + "/c.jsonl", Gateway: "n1"}, Queue: 9, Anchors: conntrack.Anchors{anchor: vip}}
	a := New(cfg, 51, func() *conntrack.Listener { return nil }, slog.New(slog.DiscardHandler))
	a.Learn(cluster.Plan{Routes: []cluster.PlannedRoute{{ID: 7, RouteOptions: cluster.RouteOptions{Audit: true}}}})
	out := conntrack.Entry{Mark: 7 << 16, Original: to(pod, partner, 40000, 443), Reply: to(partner, vip, 443, 40001)}
	in := conntrack.Entry{Mark: 7 << 16, Original: to(partner, anchor, caller, service), Reply: to(pod, partner, target, seen)}
	for _, e := range []*conntrack.Entry{&out, &in} {
		e.Counted, e.Sent.Bytes, e.Received.Bytes = true, 1, 2
	}
	a.QueueEvents([]conntrack.Event{{Kind: conntrack.Destroyed, Entry: out}, {Kind: conntrack.Destroyed, Entry: in}})
	got := a.queue.take(nil)
	if len(got) != 2 {
		t.Fatalf("sightings %+v, want 2", got)
	}
	for i, want := range []audit.Observation{
		{Key: audit.KeyOf(pod, partner, 40000, 443, 6), Port: 40001, Sent: audit.Traffic{Bytes: 1}, Received: audit.Traffic{Bytes: 2}},
		{Key: audit.KeyOf(pod, partner, target, seen, 6), Port: service, Callback: true, CallerPort: caller, Sent: audit.Traffic{Bytes: 2}, Received: audit.Traffic{Bytes: 1}},
	} {
		want.Kind, want.ID, want.VIP, want.Route, want.TrafficKnown, want.Expired = audit.Gone, got[i].seen.ID, vip, 7, true, true
		if got[i].seen != want {
			t.Errorf("sighted %+v,\nwant %+v", got[i].seen, want)
		}
	}
}

func TestAStreamThatBreaksWhileEventsAreReadStaysUnsettled(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	a := New(Config{}, 51, func() *conntrack.Listener { return nil }, slog.New(slog.DiscardHandler))
	late := a.queue.prepareSynced(vip)
	a.Unsynced(vip)
	late()
	a.queue.prepareSynced(vip)()
	if got := a.queue.take(nil); len(got) != 2 || got[0].kind != kindUnsynced || got[1].kind != kindSynced {
		t.Errorf("queued are %+v, want out of step and then in step", got)
	}
}

func TestOpenConnectionsAreLookedUpWheneverAuditIsTurnedOn(t *testing.T) {
	a := New(Config{}, 51, func() *conntrack.Listener { return nil }, slog.New(slog.DiscardHandler))
	for i, step := range []struct{ audit, dump bool }{{true, true}, {true, false}, {false, false}, {true, true}} {
		route := cluster.PlannedRoute{Name: "payments", ID: 7, RouteOptions: cluster.RouteOptions{Audit: step.audit}}
		a.Learn(cluster.Plan{Routes: []cluster.PlannedRoute{route}})
		if dump := a.queue.takeGaps().newRoutes; dump != step.dump {
			t.Errorf("step %d, with audit %t: a dump is due: %t, want %t", i, step.audit, dump, step.dump)
		}
	}
}
