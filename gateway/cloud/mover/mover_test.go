package mover

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

// bench is a gateway whose mover gives set answers.
type bench struct {
	*Mover
	set                        Set
	lock                       sync.Mutex
	answers                    map[vip.Verb]vip.Answer // none: the call hangs
	killed, changes, handovers int
}

func newBench(t *testing.T, dir string, v vip.VIP, check, move vip.Answer) *bench {
	b := &bench{}
	b.answer(check, move)
	count := func(n *int) { b.lock.Lock(); *n++; b.lock.Unlock() }
	cfg := Config{
		Node: "n1", StateDir: dir, Changed: func(netip.Addr) { count(&b.changes) },
		HandOver: func(context.Context, netip.Addr) error { count(&b.handovers); b.Hold(0); return nil },
	}
	b.Mover = newMover(cfg, v, vip.DefaultCloudTimes, 1, func(ctx context.Context, _ vip.VIP, verb vip.Verb) (vip.Answer, string) {
		b.lock.Lock()
		answer := b.answers[verb]
		b.lock.Unlock()
		switch answer {
		case "":
			<-ctx.Done()
			count(&b.killed)
			return vip.Yes, ""
		case vip.Failed, vip.Unsafe:
			return answer, "denied"
		}
		return answer, ""
	}, slog.New(slog.DiscardHandler))
	b.set = Set{v.Addr: b.Mover}
	go b.set.Run(t.Context())
	synctest.Wait()
	return b
}

func (b *bench) answer(check, move vip.Answer) {
	b.lock.Lock()
	defer b.lock.Unlock()
	b.answers = map[vip.Verb]vip.Answer{vip.Check: check, vip.Move: move}
}

func pass(d time.Duration) { time.Sleep(d); synctest.Wait() }

func TestAPassedCheckIsRememberedForTheSameAnchor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, other := t.TempDir(), anchored
		other.Anchor = other.Anchor.Next()
		for i, start := range []struct {
			vip    vip.VIP
			check  vip.Answer
			barred bool
		}{{anchored, vip.Failed, true}, {anchored, vip.Elsewhere, false}, {anchored, vip.Failed, false}, {other, vip.Failed, true}, {anchored, vip.Unsafe, true}, {anchored, vip.Failed, true}} {
			b := newBench(t, dir, start.vip, start.check, vip.Yes)
			if (b.WhyIneligible() != "") != start.barred || (len(b.set.Problems()) > 0) != start.barred {
				t.Errorf("start %d: barred %q, problems %v", i, b.WhyIneligible(), b.set.Problems())
			}
		}
	})
}

func TestACallEndsWithTheLeaseAndItsAnswerIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "", anchored, "", "")
		for i, term := range []uint64{1, 2, 0} {
			b.Hold(term)
			b.Hold(term)
			if synctest.Wait(); b.killed != i+1 || b.WhyIneligible() == "" {
				t.Errorf("term %d: %d calls were killed; barred %q", term, b.killed, b.WhyIneligible())
			}
		}
	})
}

func TestAHolderSettlesAndAStoppingOneWaitsForTheAddressToLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "", anchored, vip.Elsewhere, vip.Yes)
		b.answer(vip.Yes, vip.Yes)
		b.Hold(1)
		pass(20 * time.Second)
		vips := []status.VIP{{Addr: anchored.Addr}, {}}
		if b.set.Describe(vips); !b.Settled() || b.changes != 2 || vips[0].Cloud.State != vip.CloudSettled || vips[0].Cloud.Calls["move"]["ok"] != 1 || vips[1].Cloud != nil {
			t.Fatalf("%d changes, %+v", b.changes, vips[0].Cloud)
		}
		if b.Relayed(); b.Settled() || b.changes != 3 {
			t.Fatalf("after a relayed packet: settled %v, %d changes", b.Settled(), b.changes)
		}
		b.Hold(0)
		began := time.Now()
		time.AfterFunc(3*time.Second, func() { b.answer(vip.Elsewhere, vip.Yes) })
		if b.set.AwaitDrained(t.Context()); time.Since(began) != 14*time.Second {
			t.Errorf("waited %v", time.Since(began))
		}
	})
}

func (b *bench) handedOver() int {
	b.lock.Lock()
	defer b.lock.Unlock()
	return b.handovers
}

func TestAHolderWhoseMovesAreRefusedReportsItAndHandsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, "", anchored, vip.Elsewhere, vip.Failed)
		b.Hold(1)
		pass(20 * time.Second)
		want := "[VIP 198.51.100.10: node n1 cannot have the cloud move it: move: denied " +
			"VIP 198.51.100.10: node n1 holds it, and has waited 20s for the cloud to deliver it there: move: denied]"
		if got := fmt.Sprint(b.set.Problems()); got != want || b.handedOver() != 0 {
			t.Errorf("%d handovers, %s", b.handedOver(), got)
		}
		if pass(12 * time.Second); b.handedOver() != 1 || len(b.set.Problems()) != 1 {
			t.Errorf("%d handovers, %v", b.handedOver(), b.set.Problems())
		}
		if pass(11 * time.Minute); len(b.set.Problems()) != 0 {
			t.Errorf("still %v", b.set.Problems())
		}
	})
}
