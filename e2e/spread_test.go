package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// vipsByNode counts the VIPs that each node's kernel has.
func (w *world) vipsByNode(vips []netip.Addr) map[int]int {
	w.t.Helper()
	held := map[int]int{}
	for _, v := range vips {
		nodes, err := w.Holders(v)
		w.must(err)
		for _, j := range nodes {
			held[j]++
		}
	}
	return held
}

// awaitEven waits until each pool, and all of them together, are spread evenly over the gateways.
func (w *world) awaitEven(pools ...[]netip.Addr) {
	w.t.Helper()
	w.await(func() error {
		for _, vips := range append(pools, slices.Concat(pools...)) {
			held, sum := w.vipsByNode(vips), 0
			var counts []int
			for _, j := range w.Options.GatewayNodes {
				counts, sum = append(counts, held[j]), sum+held[j]
			}
			if sum != len(vips) || slices.Max(counts)-slices.Min(counts) > 1 {
				return fmt.Errorf("the gateways hold %v of %v", counts, vips)
			}
		}
		return nil
	})
}

// allInStep waits until every gateway has the connections of every VIP.
func (w *world) allInStep() {
	w.t.Helper()
	for _, j := range w.Options.GatewayNodes {
		w.await(func() error {
			for _, v := range w.status(lab.Gateway, j).VIPs {
				if !v.Held && !v.Replication.InSync {
					return fmt.Errorf("n%d lacks connections of %s", j, v.Addr)
				}
			}
			return nil
		})
	}
}

// loseNothing stops the clients, and demands that every datagram was answered.
func (w *world) loseNothing(echoes []*lab.Echo) {
	w.t.Helper()
	now := time.Now()
	for _, e := range echoes {
		w.await(func() error {
			if _, ok := e.Report().NextReply(now); !ok {
				return fmt.Errorf("%s has no answer", e.Local())
			}
			return nil
		})
	}
	var all stopping
	for _, e := range echoes {
		all.Go(func() {
			sent := e.Stop().Between(time.Time{}, now)
			if w.t.Logf("%s: %d datagrams, longest gap %v", e.Local(), len(sent.Exchanges), sent.LongestGap().Length()); sent.Lost() > 0 {
				first := slices.IndexFunc(sent.Exchanges, func(x lab.Exchange) bool { return x.Answered.IsZero() })
				w.t.Errorf("%s has lost %d datagrams, the first at %s", e.Local(), sent.Lost(), sent.Exchanges[first].Sent.Format(time.StampMilli))
			}
		})
	}
	all.Wait()
}

func TestARollingRestartEndsWithTheVIPsSpread(t *testing.T) {
	t.Parallel()
	repeats(t, "TestPools", "./election TestSpreadingEndsEvenAfterRandomFaults")
	vips := vipsFrom(theVIP, 7)
	used, spare := vips[:6], vips[6]
	w := newWorld(t, lab.Options{VIPs: vips, Everyday: true, Spread: 2 * time.Second})
	w.must(w.Manifests.WriteRoute("payments", poolSpec(used, "")))
	pods := w.podsOf("web", used)
	w.begin()
	w.awaitEven(used)
	streams := w.streamsOf(pods, partner, used)
	var echoes []*lab.Echo
	for _, pod := range pods {
		e, err := w.StartEcho(pod, partner, pace)
		w.must(err)
		echoes = append(echoes, e)
	}
	for _, j := range []int{3, 2, 1} { // as a StatefulSet does
		w.allInStep()
		w.must(w.gateway(j).Stop())
		t.Logf("VIPs by node without n%d: %v", j, w.vipsByNode(used))
		_, err := w.StartGateway(j)
		w.must(err)
		w.await(w.ready(lab.Gateway, j))
	}
	w.awaitEven(used)
	w.survive(streams)
	w.loseNothing(echoes)
	w.noLeak()
	for _, j := range w.Options.GatewayNodes {
		log, err := os.ReadFile(w.gateway(j).Log)
		w.must(err)
		for line := range strings.Lines(string(log)) {
			if strings.Contains(line, "spread") && strings.Contains(line, spare.String()) {
				t.Errorf("a free VIP was moved: %s", line)
			}
		}
	}
	w.allInStep()
	if out, err := w.handOverOf(used[0], w.holderOf(used[0], w.Options.GatewayNodes...)); err != nil || !strings.Contains(out, "spreading will move") {
		t.Errorf("a handover by hand does not say that it will be undone: %s, %v", out, err)
	}
}
