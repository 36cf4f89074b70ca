package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/vip"
)

// TestAForeignOwnerOfTheVIPIsMetAndNamed: a misconfigured host has the VIP and claims it. The
// holder says once that it is its own, which brings the traffic back that went astray, and
// names that host; however often that one goes on, it is not fought with.
func TestAForeignOwnerOfTheVIPIsMetAndNamed(t *testing.T) {
	t.Parallel()
	repeats(t, "TestWhatIsWrongIsNamed", "./gateway/arp TestAForeignClaimIsDefendedOncePerInterval")
	w := newWorld(t, fourNodes) // of its own: a claim is told for a minute
	w.begin()
	w.watchARP()
	holder := w.holder()
	pods := others(w.Options.GatewayNodes, holder)
	for _, j := range pods {
		w.seenEventually(selected(j), partner, theVIP)
	}
	announced := func() (said []lab.Utterance) {
		return slices.DeleteFunc(w.arp.Utterances(theVIP), func(u lab.Utterance) bool { return !u.Announced || u.Node != holder })
	}
	// What is announced from now on is announced out of turn: the next is due in vip.Repeat.
	w.await(func() error {
		if said := announced(); len(said) == 0 || w.status(lab.Gateway, holder).VIPs[0].Since.Add(vip.Schedule[len(vip.Schedule)-1]).After(said[len(said)-1].At) {
			return fmt.Errorf("%d announcements of n%d, the claim's last is missing", len(said), holder)
		}
		return nil
	})
	before := len(announced())
	// No connection that is kept open: what comes for it astray, the other host resets.
	tr := &traffic{}
	for _, j := range pods {
		e, err := w.StartEcho(selected(j), partner, 5*time.Millisecond)
		w.must(err)
		c, err := w.StartConnects(selected(j), partner, 20*time.Millisecond)
		w.must(err)
		tr.echo, tr.connects = append(tr.echo, e), append(tr.connects, c)
	}
	w.flowsAgain(tr, time.Now())
	w.ExpectRivals()
	_, err := w.Exec("n4", "ip", "addr", "add", theVIP.String()+"/32", "dev", "eth0")
	w.must(err)
	struck := time.Now()
	w.must(w.Announce(4, theVIP))
	w.await(func() error {
		if len(announced()) == before {
			return fmt.Errorf("n%d does not say that the VIP is its own", holder)
		}
		return nil
	})
	w.flowsAgain(tr, time.Now())
	for range 20 { // it goes on, alone
		w.must(w.Announce(4, theVIP))
	}
	w.await(func() error {
		for _, p := range w.status(lab.Gateway, holder).Problems {
			if strings.Contains(p.Message, "remove the address from that host") && strings.Contains(p.Message, lab.NodeMAC(4).String()) && strings.Contains(p.Object.Name, theVIP.String()) {
				return nil
			}
		}
		return fmt.Errorf("n%d does not name the other owner", holder)
	})
	w.await(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_, body, err := w.Get(ctx, lab.Gateway, holder, "/metrics")
		if err == nil && !regexp.MustCompile(`sallyport_vip_duplicate_owners_total\{vip="192.0.2.10"\} [1-9]`).Match(body) {
			err = fmt.Errorf("the metric does not count it: %s", body)
		}
		return err
	})
	w.answered(time.Now(), 5) // an answer of the holder comes behind all that it would have announced
	said := announced()[before:]
	if allowed := 1 + int(time.Since(struck)/vip.DefendInterval) + int(time.Since(struck)/(vip.Repeat/2)); len(said) > allowed {
		t.Errorf("the holder announced %d times within %v, want %d at most", len(said), time.Since(struck), allowed)
	}
	for _, j := range pods {
		w.says(lab.Gateway, j, theVIP.String(), lab.NodeMAC(4).String(), "claims it as well") // from the holder's news
		if v := w.status(lab.Gateway, j).VIPs[0]; v.DuplicateOwners > 0 {
			t.Errorf("n%d, which stands by, takes the claim for a conflict: %+v", j, v)
		}
	}
	if now := w.holder(); now != holder {
		t.Errorf("n%d holds, it was n%d: a foreign claim is no reason to move", now, holder)
	}
	_, err = w.Exec("n4", "ip", "addr", "del", theVIP.String()+"/32", "dev", "eth0")
	w.must(err)
	// As the next announcement would, for those that the last word of n4 led astray.
	w.must(w.Announce(holder, theVIP))
	w.flowsAgain(tr, time.Now())
	for i := range tr.echo {
		tr.echo[i].Stop()
		tr.connects[i].Stop()
	}
	w.noLeak()
}

// TestAForeignOwnerIsFoundByWhoClaims: a host has the VIP silently when it fails over. It is no reason not to
// claim: who claims asks at once, names that host and tells the segment, and traffic goes on.
func TestAForeignOwnerIsFoundByWhoClaims(t *testing.T) {
	t.Parallel()
	repeats(t, "./gateway/arp TestAProbeWaitsForTheSegmentToLearnOfTheClaim")
	w := newWorld(t, fourNodes) // of its own: a claim is told for a minute
	w.begin()
	w.watchARP()
	holder := w.holder()
	rest := others(w.Options.GatewayNodes, holder)
	w.arp.Stop() // its questions would have the other host answer, which is not to be heard otherwise
	e, err := w.StartEcho(selected(rest[0]), partner, 5*time.Millisecond)
	w.must(err)
	flows := func() {
		t.Helper()
		now := time.Now()
		w.await(func() error {
			if _, ok := e.Report().NextReply(now); !ok {
				return errors.New("no answer")
			}
			return nil
		})
	}
	flows()
	w.ExpectRivals()
	_, err = w.Exec("n4", "ip", "addr", "add", theVIP.String()+"/32", "dev", "eth0")
	w.must(err)
	w.must(w.gateway(holder).Kill())
	successor := w.awaitHolder(rest...)
	w.await(func() error {
		for _, p := range w.status(lab.Gateway, successor).Problems {
			if strings.Contains(p.Message, lab.NodeMAC(4).String()) {
				return nil
			}
		}
		return fmt.Errorf("n%d does not name the other owner", successor)
	})
	v := w.status(lab.Gateway, successor).VIPs[0]
	if !v.Held || v.DuplicateOwners == 0 {
		t.Errorf("n%d: %+v", successor, v)
	}
	log, err := os.ReadFile(w.gateway(successor).Log)
	w.must(err)
	for _, what := range []string{`"holder changed"`, `"another host claims the VIP"`} {
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, what) {
				t.Logf("n%d: %s", successor, strings.TrimSpace(line))
			}
		}
	}
	flows()
	e.Stop()
	_, err = w.Exec("n4", "ip", "addr", "del", theVIP.String()+"/32", "dev", "eth0")
	w.must(err)
	w.noLeak()
}

// churn makes connections of the VIP in a node's kernel, 2,000 a second where the machine can,
// and ends each a second later. The kernel tells of them as of any.
type churn struct {
	made atomic.Int64
	node atomic.Int64
	stop func()
}

func (w *world) startChurn(node int) *churn {
	w.t.Helper()
	const tick, each, lives = 10 * time.Millisecond, 20, 100
	c, quit := &churn{}, make(chan struct{})
	c.node.Store(int64(node))
	var done sync.WaitGroup
	var failed error
	put := func(round int) error {
		changes := make([]flows.Change, 0, 2*each)
		for i := range each {
			changes = append(changes, flows.Change{Op: flows.Put, Flow: churned(round*each + i)})
			if round >= lives {
				changes = append(changes, flows.Change{Op: flows.Delete, Flow: churned((round-lives)*each + i)})
			}
		}
		return w.change(int(c.node.Load()), changes)
	}
	done.Go(func() {
		ticker := time.NewTicker(tick)
		defer ticker.Stop()
		for round, began := 0, time.Now(); failed == nil; {
			select {
			case <-quit:
				return
			case <-ticker.C:
			}
			// What a busy machine made late is caught up.
			for due := int(time.Since(began) / tick); round < due && failed == nil; round++ {
				if failed = put(round); failed == nil {
					c.made.Add(each)
				}
			}
		}
	})
	c.stop = sync.OnceFunc(func() {
		close(quit)
		done.Wait()
		w.must(failed)
	})
	w.t.Cleanup(c.stop)
	return c
}

// change changes the VIP's connections in a node's kernel.
func (w *world) change(j int, changes []flows.Change) error {
	marks := tunnel.DefaultConfig().Marks
	slots, err := marks.Slots(w.Options.VIPs)
	if err != nil {
		return err
	}
	scope := conntrack.Scope{VIP: theVIP, Zone: gatewayZone, Mark: conntrack.Mark{Value: marks.Value(slots[theVIP]), Mask: marks.Mask}}
	ns, err := w.Namespace(lab.NodeName(j))
	if err != nil {
		return err
	}
	return ns.Do(func() error { return lab.Track(scope, changes) })
}

func churned(n int) flows.Flow {
	n %= 1 << 16
	port := uint16(1500 + n%28000)
	return flows.Flow{
		Key: flows.Key{
			Src: netip.AddrFrom4([4]byte{10, 250, byte(n >> 8), byte(n)}), Dst: netip.AddrFrom4([4]byte{198, 51, 100, byte(1 + n/28000)}),
			SrcPort: port, DstPort: 443, Protocol: unix.IPPROTO_TCP,
		},
		Port: port, State: conntrack.TCPEstablished, Status: uint8(conntrack.SeenReply | conntrack.Assured),
	}
}

// more waits until so many more were made.
func (w *world) more(c *churn, n int64) {
	w.t.Helper()
	for until := c.made.Load() + n; c.made.Load() < until; {
		before := c.made.Load()
		w.await(func() error {
			if c.made.Load() == before {
				return fmt.Errorf("no connection was made since %d", before)
			}
			return nil
		})
	}
}

// moves are the changes of holder that each gateway has seen.
func (w *world) moves(nodes ...int) map[int]map[string]uint64 {
	w.t.Helper()
	seen := map[int]map[string]uint64{}
	for _, j := range nodes {
		seen[j] = w.status(lab.Gateway, j).VIPs[0].Transitions
	}
	return seen
}

// TestManyConnectionsMoveNoVIP: while connections are made and replicated by the thousand, the VIP stays where it
// is; when its holder dies another has it at once, with what was replicated; and it stays there, also when
// the dead one comes back and catches up.
func TestManyConnectionsMoveNoVIP(t *testing.T) {
	w := start(t, fourNodes)
	w.watchARP()
	first := w.holder()
	tr := w.startTraffic(4)
	w.inStep(first, 1, 2, 3)
	before := w.moves(1, 2, 3)
	began := time.Now()
	c := w.startChurn(first)
	steady := func(what string, before map[int]map[string]uint64, nodes ...int) {
		t.Helper()
		const crowd = 10000
		w.more(c, crowd)
		for j, seen := range w.moves(nodes...) {
			if !maps.Equal(seen, before[j]) {
				t.Errorf("%s, with %d connections made, n%d saw the VIP move: %v, before %v", what, crowd, j, seen, before[j])
			}
		}
		t.Logf("%s: %.0f connections a second", what, float64(c.made.Load())/time.Since(began).Seconds())
	}
	steady("the first holder", before, 1, 2, 3)

	rest := others(w.Options.GatewayNodes, first)
	// One that lives on, made amid the others.
	kept := churned(0)
	kept.Src = netip.MustParseAddr("10.251.0.1")
	w.must(w.change(first, []flows.Change{{Op: flows.Put, Flow: kept}}))
	known := func(j int) error {
		for tuple := range w.kept(j) {
			if tuple.Src == kept.Src {
				return nil
			}
		}
		return fmt.Errorf("n%d does not have the connection that n%d has", j, first)
	}
	for _, j := range rest {
		w.await(func() error { return known(j) })
	}
	w.must(w.gateway(first).Kill())
	successor := w.awaitHolder(rest...)
	w.must(known(successor))
	c.node.Store(int64(successor))
	w.flowsAgain(tr, time.Now())
	w.await(func() error { // everybody left has understood
		for _, j := range rest {
			if v := w.status(lab.Gateway, j).VIPs[0]; v.Holder != lab.NodeName(successor) {
				return fmt.Errorf("n%d takes %q for the holder", j, v.Holder)
			}
		}
		return nil
	})
	after := w.moves(rest...)
	began = time.Now()
	c.made.Store(0)
	steady("the heir", after, rest...)
	w.restartGateway(first)
	w.await(func() error {
		r := w.status(lab.Gateway, successor).VIPs[0].Replication
		if r == nil || len(r.Standbys) != 2 {
			return fmt.Errorf("n%d has not both standbys", successor)
		}
		return nil
	})
	steady("the heir, with all back", after, rest...)
	c.stop()
	w.flowsAgain(tr, time.Now())
	w.stop(tr)
	w.inStep(successor, 1, 2, 3) // now that nothing comes and goes
	w.noLeak()
	w.oneHolder()
}
