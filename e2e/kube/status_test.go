package kube_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	eventsv1 "k8s.io/api/events/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/status/conditions"
)

var vip = netip.MustParseAddr("192.0.2.10")

// eyes are what a replica sees, as the test wishes.
type eyes struct {
	mu    sync.Mutex
	sight conditions.ReplicaState
	looks int
	// hangAt is the look that does not return before hang is closed.
	hangAt int
	hang   chan struct{}
}

func (e *eyes) look() conditions.ReplicaState {
	e.mu.Lock()
	e.looks++
	hangs := e.looks == e.hangAt
	s := e.sight
	e.mu.Unlock()
	if hangs {
		<-e.hang
	}
	return s
}

func (e *eyes) see(edit func(*conditions.ReplicaState)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	edit(&e.sight)
}

// looked waits for rounds of writing: each begins with a look.
func (e *eyes) looked(t *testing.T, more int) {
	t.Helper()
	count := func() int {
		e.mu.Lock()
		defer e.mu.Unlock()
		return e.looks
	}
	from := count()
	await.True(t, "further rounds", func() bool { return count() >= from+more })
}

// holder sees itself hold the VIP, and the routes in its kernel.
func holder(name, node string, routes ...string) *eyes {
	e := &eyes{sight: conditions.ReplicaState{
		Name: name, Node: node, Applied: true,
		VIPs: []status.VIP{{Addr: vip, Holder: name, Held: true, Since: time.Now(), Voters: []string{"gw-0", "gw-1"}, Replicas: 3}},
	}}
	for _, r := range routes {
		e.sight.Plan.Routes = append(e.sight.Plan.Routes, cluster.PlannedRoute{Name: r, Generation: 1, VIPs: []netip.Addr{vip}, Pods: 3})
	}
	return e
}

// standby makes it see another hold the VIP.
func standby(of string) func(*conditions.ReplicaState) {
	return func(s *conditions.ReplicaState) { s.VIPs = []status.VIP{{Addr: vip, Holder: of, Since: time.Now()}} }
}

// write runs a replica's writer until the test ends.
func write(t *testing.T, e *eyes) {
	t.Helper()
	client, err := kube.Connect(as(t, gatewayAccount), "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.NewTextHandler(t.Output(), nil))
	status := kube.NewStatus(client, kube.NewEvents(client, "gateway", e.sight.Node, log), log)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		status.Run(ctx, e.look)
	}()
	t.Cleanup(func() {
		cancel()
		await.From(t, done)
	})
}

func getRoute(t *testing.T, name string) v1alpha1.EgressRoute {
	t.Helper()
	out, err := server.Kubectl(t.Context(), "", "get", "egressroute", name, "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var r v1alpha1.EgressRoute
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatal(err)
	}
	return r
}

func condition(r v1alpha1.EgressRoute, name string) string {
	for _, c := range r.Status.Conditions {
		if c.Type == name {
			return string(c.Status) + "/" + c.Reason
		}
	}
	return ""
}

// told are the events on an object of a UID: how often each reason, and by whom.
func told(t *testing.T, uid string) string {
	t.Helper()
	out, err := server.Kubectl(t.Context(), "", "get", "events.events.k8s.io", "--namespace=default", "--field-selector=regarding.uid="+uid, "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var list eventsv1.EventList
	if err := json.Unmarshal([]byte(out), &list); err != nil {
		t.Fatal(err)
	}
	count := map[string]int{}
	for _, e := range list.Items {
		count[e.Reason+" by "+e.ReportingInstance]++
	}
	return fmt.Sprint(count)
}

func TestTheHolderWritesTheStatusAndNothingTwice(t *testing.T) {
	admin(t)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	kubectl(t, "", "patch", "egressroute", "payments", "--subresource=status", "--type=merge", "-p",
		`{"status":{"conditions":[{"type":"Audited","status":"True","reason":"ByHand","message":"","lastTransitionTime":"2026-01-01T00:00:00Z"}]}}`)
	e := holder("gw-0", "n1", "payments")
	write(t, e)
	await.True(t, "a status", func() bool { return condition(getRoute(t, "payments"), "Programmed") == "True/Programmed" })
	r := getRoute(t, "payments")
	if r.Status.Holder != "n1" || r.Status.Pods != 3 || r.Status.ObservedGeneration != 1 || condition(r, "Accepted") != "True/Accepted" {
		t.Errorf("status %+v", r.Status)
	}
	if condition(r, "Audited") != "True/ByHand" {
		t.Errorf("another's condition is gone: %+v", r.Status.Conditions)
	}
	out, err := server.Kubectl(t.Context(), "", "get", "egressroutes", "payments")
	if err != nil || !contains(strings.Join(strings.Fields(out), " "), "NAME VIP HOLDER PODS READY DROPPING AGE payments 192.0.2.10 n1 3 True") {
		t.Errorf("kubectl get: %v\n%s", err, out)
	}
	await.True(t, "two events", func() bool {
		return told(t, string(r.UID)) == "map[Accepted by n1:1 Programmed by n1:1]"
	})
	e.looked(t, 3)
	if again := getRoute(t, "payments"); again.ResourceVersion != r.ResourceVersion {
		t.Errorf("written again with nothing to say: %+v", again)
	}

	// A count is no transition.
	e.see(func(s *conditions.ReplicaState) {
		s.Plan.Routes = []cluster.PlannedRoute{{Name: "payments", Generation: 1, VIPs: []netip.Addr{vip}}}
	})
	await.True(t, "the count 0", func() bool { return getRoute(t, "payments").Status.Pods == 0 })
	// Nor is a message; the status of a condition moves its time, and only that one's.
	e.see(func(s *conditions.ReplicaState) { s.ApplyError = "nft: no space left" })
	await.True(t, "the failure", func() bool { return condition(getRoute(t, "payments"), "Programmed") == "False/ApplyFailed" })
	await.True(t, "one more event", func() bool {
		return told(t, string(r.UID)) == "map[Accepted by n1:1 ApplyFailed by n1:1 Programmed by n1:1]"
	})
	for _, c := range getRoute(t, "payments").Status.Conditions {
		for _, before := range r.Status.Conditions {
			if c.Type == before.Type && c.Status == before.Status && !c.LastTransitionTime.Equal(&before.LastTransitionTime) {
				t.Errorf("the time of %s moved although its status stayed", c.Type)
			}
		}
	}
}

func TestTheNewHolderWritesAndTheOldDoesNotFightIt(t *testing.T) {
	admin(t)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	first, second := holder("gw-0", "n1", "payments"), holder("gw-1", "n2", "payments")
	second.see(standby("gw-0"))
	write(t, first)
	write(t, second)
	await.True(t, "a status", func() bool { return getRoute(t, "payments").Status.Holder == "n1" })

	first.see(standby("gw-1"))
	second.see(func(s *conditions.ReplicaState) { s.VIPs = holder("gw-1", "n2").sight.VIPs })
	await.True(t, "the new holder", func() bool { return getRoute(t, "payments").Status.Holder == "n2" })
	r := getRoute(t, "payments")
	first.looked(t, 3)
	second.looked(t, 3)
	if again := getRoute(t, "payments"); again.ResourceVersion != r.ResourceVersion {
		t.Errorf("written again: %+v", again.Status)
	}
	const want = "map[Accepted by n1:1 HolderMoved by n2:1 Programmed by n1:1]"
	await.True(t, "one event of the move", func() bool { return told(t, string(r.UID)) == want })
}

// A holder that hangs after its decision, and comes back when it has long lost the
// VIP, must not overwrite what the new one said.
func TestAHolderThatHungIsRefused(t *testing.T) {
	admin(t)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	hung := holder("gw-0", "n1", "payments")
	hung.hangAt, hung.hang = 2, make(chan struct{}) // the look just before the write
	write(t, hung)
	await.True(t, "the hang", func() bool {
		hung.mu.Lock()
		defer hung.mu.Unlock()
		return hung.looks == 2
	})
	write(t, holder("gw-1", "n2", "payments"))
	await.True(t, "the new holder", func() bool { return getRoute(t, "payments").Status.Holder == "n2" })
	hung.see(standby("gw-1")) // from its next look on
	close(hung.hang)
	hung.looked(t, 3)
	r := getRoute(t, "payments")
	if r.Status.Holder != "n2" {
		t.Errorf("holder %s: a late write went through", r.Status.Holder)
	}
	await.True(t, "the events", func() bool {
		return told(t, string(r.UID)) == "map[Accepted by n2:1 Programmed by n2:1]"
	})
}

func TestStatusAndEventsCatchUpWithAServerThatWasAway(t *testing.T) {
	admin(t)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	e := holder("gw-0", "n1", "payments")
	write(t, e)
	await.True(t, "a status", func() bool { return getRoute(t, "payments").Status.Pods == 3 })
	uid := string(getRoute(t, "payments").UID)
	await.True(t, "its events", func() bool { return told(t, uid) == "map[Accepted by n1:1 Programmed by n1:1]" })
	up := down(t)
	e.see(func(s *conditions.ReplicaState) { s.VIPs[0].Conflict = "the host with MAC 02:00:00:00:00:66 claims it" })
	e.looked(t, 3) // tried and failed
	up()
	await.True(t, "the conflict", func() bool { return condition(getRoute(t, "payments"), "Programmed") == "False/VIPConflict" })
	await.True(t, "its event", func() bool {
		return told(t, uid) == "map[Accepted by n1:1 Programmed by n1:1 VIPConflict by n1:1]"
	})
}

func TestAStateThatReturnsIsTheNewestEvent(t *testing.T) {
	admin(t)
	uid := "uid-" + strconv.FormatInt(time.Now().UnixNano(), 16)
	event := conditions.Event{
		Object: conditions.Object{Kind: "Pod", Namespace: "default", Name: "a", UID: uid}, Reason: conditions.Steered, Action: "Steer", Note: "by payments",
	}
	other := event
	other.Note = "by payments, kyc"
	tell := func(events ...conditions.Event) { // an agent, started anew
		client, err := kube.Connect(as(t, agentAccount), "test", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(context.Background())
		e := kube.NewEvents(client, "agent", "n1", slog.New(slog.NewTextHandler(t.Output(), nil)))
		done := make(chan struct{})
		go func() {
			defer close(done)
			e.Run(ctx)
		}()
		t.Cleanup(func() {
			cancel()
			await.From(t, done)
		})
		e.Tell(events)
	}
	tell(event)
	await.True(t, "the event", func() bool { return told(t, uid) == "map[Steered by n1:1]" })
	tell(other, event)
	await.True(t, "three events", func() bool { return told(t, uid) == "map[Steered by n1:3]" })
	for _, order := range []string{"", ".eventTime"} {
		notes, err := server.Kubectl(t.Context(), "", "get", "events", "--field-selector=involvedObject.uid="+uid, "--sort-by="+order, "-o=jsonpath={.items[*].message}")
		if err != nil || notes != "by payments by payments, kyc by payments" {
			t.Errorf("in the order of %q, the events are %q: %v", order, notes, err)
		}
	}
}

// However many pods come and go, the API server is written to at a bounded rate, and
// has every count once they rest.
func TestManyPodChangesAreFewWrites(t *testing.T) {
	const routes, busy, rate = 500, 200, 100
	admin(t)
	var names []string
	var manifests strings.Builder
	for i := range routes {
		names = append(names, fmt.Sprintf("route-%03d", i))
		fmt.Fprintf(&manifests, "---\n{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s}, spec: {vip: %s, namespaceSelector: {}, destinations: [{cidr: 203.0.113.%d/32}]}}\n",
			names[i], vip, i%256)
	}
	kubectl(t, manifests.String(), "create", "-f", "-")
	client, err := kube.Connect(server.Kubeconfig, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	e := holder("gw-0", "n1", names...)
	list := func() map[string]v1alpha1.EgressRoute {
		var all v1alpha1.EgressRouteList
		if err := client.Routes().Get().Resource(v1alpha1.Plural).Do(t.Context()).Into(&all); err != nil {
			t.Fatal(err)
		}
		byName := map[string]v1alpha1.EgressRoute{}
		for _, r := range all.Items {
			byName[r.Name] = r
		}
		return byName
	}
	same := func() bool {
		now := list()
		e.mu.Lock()
		defer e.mu.Unlock()
		for _, r := range e.sight.Plan.Routes {
			if got := now[r.Name]; int(got.Status.Pods) != r.Pods || got.Status.Holder != "n1" {
				return false
			}
		}
		return true
	}
	begun := time.Now()
	write(t, e)
	await.True(t, "every route's first status", same)
	t.Logf("%d routes written at first in %v", routes, time.Since(begun).Round(100*time.Millisecond))

	writes := 0
	w, err := client.Routes().Get().Resource(v1alpha1.Plural).Param("watch", "true").Param("resourceVersion", list()["route-000"].ResourceVersion).Watch(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	churn := time.NewTicker(time.Second / rate)
	defer churn.Stop()
	begun = time.Now()
	seen := map[string]string{}
	for name, r := range list() {
		seen[name] = r.ResourceVersion
	}
	changes := 0
	for writes < 50 {
		select {
		case <-churn.C:
			changes++
			e.see(func(s *conditions.ReplicaState) { // as a new view: plans are not changed
				s.Plan.Routes = append([]cluster.PlannedRoute(nil), s.Plan.Routes...)
				s.Plan.Routes[rand.IntN(busy)].Pods += 1 + rand.IntN(3)
			})
		case event := <-w.ResultChan():
			r, ok := event.Object.(*v1alpha1.EgressRoute)
			if !ok {
				t.Fatalf("watch: %+v", event.Object)
			}
			if seen[r.Name] != r.ResourceVersion {
				writes++
			}
		}
	}
	took := time.Since(begun)
	t.Logf("%d pod changes in %v: %d writes, %.1f a second", changes, took.Round(time.Second), writes, float64(writes)/took.Seconds())
	if most := 10*took.Seconds() + 10; float64(writes) > most {
		t.Errorf("%d writes, want at most %.0f", writes, most)
	}
	await.True(t, "the last counts", same)
}

func TestKubectlAndReadersLearnWhyARouteIsNotReady(t *testing.T) {
	c := admin(t)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	kubectl(t, "", "patch", "egressroute", "payments", "--type=merge", "-p", `{"spec":{"vip":null,"vips":["192.0.2.10","192.0.2.99"]}}`)
	must(t, c.addPod(t.Context(), pod("web", "n1"), "10.244.1.2", "192.0.2.1"))
	e := holder("gw-0", "n1", "payments")
	e.sight.Plan.Routes[0].Generation = 2
	e.sight.Problems = []cluster.Problem{{Object: cluster.KindRoute.Named("payments"), Reason: cluster.UnknownVIP, Effect: cluster.Drop, Message: "correct --vip"}}
	write(t, e)
	client, err := kube.Connect(server.Kubeconfig, "test", slog.New(slog.DiscardHandler))
	must(t, err)
	expect := func(ready, reason, reported string) {
		t.Helper()
		kubectl(t, "", "wait", "egressroute/payments", "--for=condition=Ready="+ready, "--timeout="+await.Limit.String())
		table, err := server.Kubectl(t.Context(), "", "get", "egressroutes", "-o", "wide")
		if err != nil || !contains(strings.Join(strings.Fields(table), " "), `payments ["192.0.2.10","192.0.2.99"] n1 3 `+ready, reason) {
			t.Errorf("want the VIPs, %s and %s: %v\n%s", ready, reason, err, table)
		}
		if dropping := strings.Contains(strings.Join(strings.Fields(table), " "), " 3 "+ready+" True "); dropping != (reported != "[]") {
			t.Errorf("the column DROPPING does not show %s:\n%s", reported, table)
		}
		view, err := client.PodView(t.Context(), "default", "web")
		must(t, err)
		if got := fmt.Sprint(view.Routes[0].Reported.Problems); got != reported {
			t.Errorf("the gateways have reported %s, want %s", got, reported)
		}
	}
	expect("False", "UnknownVIP", "[EgressRoute payments: correct Helm value gateway.vips]")
	e.see(func(s *conditions.ReplicaState) { s.Problems = nil })
	expect("True", "Programmed", "[]")
}
