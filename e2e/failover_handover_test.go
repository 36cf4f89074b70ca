package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

// unhurried gateways take no election from each other on a busy machine: the time of a failover is not looked at.
var unhurried = []string{"--timing", election.ForTests}

// hurried are gateways as they are delivered.
var hurried = []string{"--timing", "default"}

// handOver runs the command on a node and gives what it said.
func (w *world) handOver(j int, args ...string) (string, error) {
	return w.handOverOf(theVIP, j, args...)
}

func (w *world) handOverOf(vip netip.Addr, j int, args ...string) (string, error) {
	out, err := w.Exec(lab.NodeName(j), binary, append([]string{"handover", "--vip", vip.String()}, args...)...)
	if err != nil {
		out += err.Error()
	}
	return strings.TrimSpace(out), err
}

// load is what must go on over a hand-over: from each node's pod UDP echoes, a connection
// that asks and one in which the partner talks.
type load struct {
	w       *world
	as      netip.Addr // whom the partner is to see
	echo    []*lab.Echo
	streams []*lab.Stream
}

func (w *world) startLoad(nodes ...int) *load {
	w.t.Helper()
	return w.startLoadOn(families[0], nodes...)
}

func (w *world) startLoadOn(s side, nodes ...int) *load {
	w.t.Helper()
	l := &load{w: w, as: s.vip}
	for _, j := range nodes {
		w.seenEventually(selected(j), s.partner, s.vip)
		e, err := w.StartEcho(selected(j), s.partner, pace)
		w.must(err)
		asking, err := w.StartStream(selected(j), s.partner, pace)
		w.must(err)
		pushed, err := w.StartListening(selected(j), s.partner)
		w.must(err)
		l.echo, l.streams = append(l.echo, e), append(l.streams, asking, pushed)
	}
	l.flows()
	return l
}

// flows waits until everything has an answer to what was asked after the call.
func (l *load) flows() {
	l.w.t.Helper()
	now := time.Now()
	fresh := func(report func() lab.Timeline) {
		l.w.t.Helper()
		l.w.await(func() error {
			if _, ok := report().NextReply(now); !ok {
				return errors.New("no answer")
			}
			return nil
		})
	}
	for _, e := range l.echo {
		fresh(e.Report)
	}
	for _, s := range l.streams {
		fresh(s.Report)
	}
}

func (l *load) stop() {
	var all stopping
	for _, e := range l.echo {
		all.Go(func() { e.Stop() })
	}
	for _, s := range l.streams {
		all.Go(func() { s.Stop() })
	}
	all.Wait()
}

// kept ends the load and demands that all of it was seen as the VIP, that no datagram was lost, no
// connection broke, and no two nodes answered for the VIP.
func (l *load) kept() {
	l.w.t.Helper()
	l.stop()
	for i, e := range l.echo {
		report := e.Stop()
		l.w.t.Logf("echo %d: %d asked, %d lost, longest gap %v", i, len(report.Exchanges), report.Lost(), report.LongestGap().Length().Round(time.Millisecond))
		if lost := slices.DeleteFunc(slices.Clone(report.Exchanges), func(e lab.Exchange) bool { return !e.Answered.IsZero() }); len(lost) > 0 {
			from, to := lost[0].Sent, lost[len(lost)-1].Sent
			l.w.t.Errorf("echo %d: %d datagrams were lost, of those from %s to %s", i, len(lost), from.UTC().Format(time.StampMicro), to.UTC().Format(time.StampMicro))
		}
		for source := range report.Sources() {
			if source != l.as {
				l.w.t.Errorf("echo %d was seen from %s", i, source)
			}
		}
	}
	for i, s := range l.streams {
		report := s.Stop()
		l.w.t.Logf("stream %d: longest stall %v", i, report.LongestGap().Length().Round(time.Millisecond))
		if err := s.Broken(); err != nil {
			l.w.t.Errorf("connection %d broke: %v", i, err)
		}
	}
	l.w.noLeak()
	l.w.oneHolder()
}

// TestHandOversLoseNothing: one after the other, under load, to a gateway that is named,
// by its node, or to any.
func TestHandOversLoseNothing(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{GatewayArgs: unhurried}, families)
	w.watchARP()
	var loads []*load
	for _, s := range families {
		loads = append(loads, w.startLoadOn(s, 1, 2, 3))
	}
	before := map[netip.Addr]int{}
	for n := range slices.Max(variants(1, []int{4, 12})) {
		vip := families[n%2].vip
		holder := w.holderOf(vip)
		// Never back at once: that would look as if two held.
		successor := w.Others(holder)[0]
		if successor == before[vip] {
			successor = w.Others(holder)[1]
		}
		before[vip] = holder
		args := []string{"--to", lab.NodeName(successor)}
		if n < 2 {
			args, successor = nil, 0
		}
		var said string
		w.await(func() (err error) { // on a busy machine no other may be fit yet, and the VIP stays
			if said, err = w.handOverOf(vip, holder, args...); err != nil && w.holderOf(vip) != holder {
				t.Fatalf("%v, and n%d holds no longer: %s", err, holder, said)
			}
			return err
		})
		t.Log(said)
		now := w.holderOf(vip, w.Others(holder)...)
		if args != nil && now != successor {
			t.Errorf("n%d holds, n%d was to", now, successor)
		}
		if !strings.Contains(said, fmt.Sprintf("%s: from n%d to n", vip, holder)) {
			t.Errorf("it said %q", said)
		}
		for _, l := range loads {
			l.flows()
		}
		w.pings(selected(now), partner, "-e", "4711")
	}
	for _, l := range loads {
		l.kept()
	}
}

// TestARollingRestartLosesNothing: each gateway in turn is ended by SIGTERM and started
// again, as an upgrade or the drain of one node after another does.
func TestARollingRestartLosesNothing(t *testing.T) {
	t.Parallel()
	repeats(t, "TestHandOversLoseNothing", "TestAnotherListOfVIPsIsRolledOut")
	// A gateway that was started again takes no VIP for a lease.
	w := start(t, lab.Options{GatewayArgs: append([]string{"--handover-timeout", "1m"}, unhurried...)})
	w.watchARP()
	l := w.startLoad(1, 2, 3)
	moved := 0
	for _, j := range w.Options.GatewayNodes {
		holder := w.holder()
		w.inStep(holder, w.Others(holder)...)
		w.must(w.gateway(j).Stop())
		if j == holder {
			moved++
			w.awaitHolder(w.Others(j)...)
		}
		l.flows()
		w.restartGateway(j)
	}
	if moved == 0 {
		t.Error("no holder was restarted")
	}
	l.kept()
}

// TestWithoutASuccessorTheVIPIsReleased, in bounded time, and the log says so.
func TestWithoutASuccessorTheVIPIsReleased(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{TwoNetworks: true, GatewayArgs: append([]string{"--handover-timeout", "1s"}, unhurried...)})
	w.watchARP()
	holder := w.holder()
	for _, j := range w.Others(holder) {
		w.must(w.CutOutside(j))
		w.await(func() error {
			if v := w.status(lab.Gateway, j).VIPs[0]; v.WhyIneligible == "" {
				return fmt.Errorf("n%d would still hold", j)
			}
			return nil
		})
	}
	said, err := w.handOver(holder)
	if err == nil || !strings.Contains(said, "its link is down") || w.holder() != holder {
		t.Errorf("with no other link up: %v, %s", err, said)
	}
	w.must(w.gateway(holder).Stop())
	if log := w.LogTails(40); !strings.Contains(log, "no successor, the VIP is released") {
		t.Errorf("the log does not say it:\n%s", log)
	}
	w.must(w.Heal())
	w.awaitHolder(w.Others(holder)...)
	w.seenEventually(selected(holder), partner, theVIP)
	w.noLeak()
	w.oneHolder()
}

// TestAHandOverIsRefused with the cause, and the VIP stays.
func TestAHandOverIsRefused(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{GatewayArgs: append([]string{"--handover-timeout", "1s"}, unhurried...)})
	holder := w.holder()
	other, third := w.Others(holder)[0], w.Others(holder)[1]
	w.together(holder, other, third) // or one may not know yet who holds
	refused := func(on int, want string, args ...string) {
		t.Helper()
		if said, err := w.handOver(on, args...); err == nil || !strings.Contains(said, want) {
			t.Errorf("on n%d %q: %v, %q, want %q", on, args, err, said, want)
		}
	}
	refused(other, fmt.Sprintf("n%d holds it", holder))
	refused(holder, "no gateway is called n9", "--to", "n9")
	refused(holder, "holds it already", "--to", lab.NodeName(holder))
	if said, err := w.Exec(lab.NodeName(holder), binary, "handover", "--vip", "192.0.2.99"); err == nil || !strings.Contains(said+err.Error(), "not one of this gateway's VIPs") {
		t.Errorf("of an unknown VIP: %v %s", err, said)
	}
	// Who asks from elsewhere, or by way of a browser, is not heard.
	url := "http://" + lab.GatewayHTTP + "/handover?vip=" + theVIP.String()
	if said, err := w.Exec(lab.NodeName(holder), "curl", "-s", "-X", "POST", url); err == nil && !strings.Contains(said, "run sallyport handover") {
		t.Errorf("without the header: %s", said)
	}
	w.must(w.gateway(third).Pause())
	refused(holder, "is not eligible", "--to", lab.NodeName(third))
	w.must(w.gateway(third).Continue())
	if now := w.holder(); now != holder {
		t.Errorf("n%d holds, n%d did", now, holder)
	}
}

// TestAnotherListOfVIPsIsRolledOut as Kubernetes does: the gateways are restarted one after the other with
// the new list, each when the one before is ready. Traffic by the VIP that stays goes on throughout.
func TestAnotherListOfVIPsIsRolledOut(t *testing.T) {
	t.Parallel()
	one, two := netip.MustParseAddr("192.0.2.11"), netip.MustParseAddr("192.0.2.12")
	w := start(t, lab.Options{GatewayArgs: unhurried})
	w.watchARP()
	tr := w.startTraffic(1, 2, 3)
	for _, vips := range [][]netip.Addr{{theVIP, one}, {theVIP, two}, {theVIP}} {
		w.Options.VIPs = vips
		for _, j := range slices.Backward(w.Options.GatewayNodes) {
			w.must(w.gateway(j).Stop())
			w.restartGateway(j)
		}
		for _, j := range w.Options.GatewayNodes {
			w.await(func() error {
				for _, v := range w.status(lab.Gateway, j).VIPs {
					if v.Holder == "" {
						return fmt.Errorf("all gateways have %v, and on n%d nobody is known to hold %s", vips, j, v.Addr)
					}
				}
				return nil
			})
		}
		w.flowsAgain(tr, time.Now())
	}
	w.stop(tr)
	w.noLeak()
	w.oneHolder()
}

// TestStandbysGoOnWithoutASnapshot: in a hand-over all gateways have the same connections, so that
// no kernel's table is read for anybody; what begins later reaches them all the same, and the old
// holder keeps what it had for as long as a standby does.
func TestStandbysGoOnWithoutASnapshot(t *testing.T) {
	t.Parallel()
	repeats(t, "./gateway/replication/stream TestWhoHasTheSameNeedsNoSnapshot")
	// A lab of its own: a connection of an earlier test that ends within the hand-over rightly costs a snapshot.
	w := newWorld(t, lab.Options{Everyday: true})
	w.begin()
	holder := w.holder()
	w.seenEventually(selected(1), partner, theVIP)
	idle := w.talk(selected(1), 23000)
	idle.ask()
	w.inStep(holder, w.Others(holder)...)
	snapshots := func() (n uint64) {
		for _, j := range w.Options.GatewayNodes {
			n += w.status(lab.Gateway, j).VIPs[0].Replication.Snapshots
		}
		return n
	}
	before := snapshots()
	if before == 0 {
		t.Error("the first standbys had no snapshot")
	}
	for range 3 {
		_, err := w.handOver(holder)
		w.must(err)
		successor := w.awaitHolder(w.Others(holder)...)
		begun := w.talk(selected(2), 23001)
		begun.ask()
		w.inStep(successor, w.Others(successor)...)
		w.must(begun.conn.Close())
		if n := snapshots(); n != before {
			t.Errorf("%d snapshots were sent since n%d was handed the VIP", n-before, successor)
		}
		w.await(func() error {
			for tuple, e := range w.kept(holder) {
				if e.Timeout < 20*time.Hour {
					return fmt.Errorf("%s ends on n%d in %v, where no packet of it comes any more", tuple, holder, e.Timeout)
				}
			}
			return nil
		})
		holder = successor
	}
	if seen := idle.ask(); seen == "" {
		t.Error("the partner saw nobody")
	}
	w.noLeak()
}
