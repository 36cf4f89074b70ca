package vip

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// drive runs a Delivery against a cloud that answers at once, and writes down the calls.
type drive struct {
	*Delivery
	now         time.Duration
	check, move Answer
	relaying    bool
	calls       []string
}

func holder(check, move Answer) *drive {
	d := &drive{Delivery: NewDelivery(0, DefaultCloudTimes, 1, true), check: check, move: move}
	d.Hold(0)
	return d
}

// until returns what happened before the given second.
func (d *drive) until(second int) string {
	d.calls = nil
	for ; d.now < time.Duration(second)*time.Second; d.now += time.Second {
		if d.relaying {
			d.Relayed(d.now)
		}
		if d.GiveUp(d.now) {
			d.calls = append(d.calls, fmt.Sprintf("handover@%.0f", d.now.Seconds()))
		}
		for verb := d.Start(d.now); verb != ""; verb = d.Start(d.now) {
			d.calls = append(d.calls, fmt.Sprintf("%s@%.0f", verb, d.now.Seconds()))
			d.Done(d.now, map[Verb]Answer{Check: d.check, Move: d.move}[verb], "denied")
		}
	}
	return strings.Join(d.calls, " ")
}

func (d *drive) expect(t *testing.T, second int, calls string, state CloudState) {
	t.Helper()
	if got := d.until(second); got != calls || d.Report(d.now).State != state {
		t.Fatalf("until %d s: %q and state %s, want %q and %s", second, got, d.Report(d.now).State, calls, state)
	}
}

func TestANewHolderMovesAtOnceAndThenSlowsDown(t *testing.T) {
	d := holder(Elsewhere, Yes)
	d.expect(t, 2, "move@0 check@1 move@1", CloudMoving)
	d.check = Yes
	d.expect(t, 14, "check@3 check@4 check@6 check@10", CloudHere)
	d.expect(t, 100, "check@14 check@22 check@38 check@68 check@98", CloudSettled)
}

func TestARelayedPacketUnsettlesAtOnce(t *testing.T) {
	d := holder(Yes, Yes)
	d.until(50)
	if d.Relayed(d.now); d.Settled() {
		t.Fatal("still settled")
	}
	d.check = Elsewhere
	d.expect(t, 51, "check@50 move@50", CloudMoving)
}

func TestWhenAHolderHandsOver(t *testing.T) {
	for name, c := range map[string]struct {
		before, check, move Answer
		relaying            bool
		want                string
	}{
		"its credentials are refused":         {Failed, Failed, Failed, false, "handover@32"},
		"the cloud ignores its moves":         {Elsewhere, Elsewhere, Yes, false, "handover@32"},
		"it cannot move the address back":     {Yes, Elsewhere, Failed, false, "handover@67"},
		"packets contradict the API":          {Yes, Yes, Yes, true, "handover@52"},
		"the API is down after it confirmed":  {Yes, Failed, Failed, false, ""},
		"the API is down, and packets detour": {Yes, Failed, Failed, true, ""},
	} {
		d := holder(c.before, c.move)
		d.until(20)
		d.check, d.relaying = c.check, c.relaying
		got := ""
		for call := range strings.FieldsSeq(d.until(90)) {
			if strings.HasPrefix(call, "handover") && got == "" {
				got = call
			}
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
		if r := d.Report(d.now); (r.WaitedForCloud > 0) != (c.want != "" || c.relaying) || r.Failing != (c.check == Failed || c.move == Failed) {
			t.Errorf("%s: reports %+v", name, r)
		}
	}
}

func TestAGatewayIsEligibleFromItsFirstCheckUntilOneIsUnsafe(t *testing.T) {
	d := &drive{Delivery: NewDelivery(0, DefaultCloudTimes, 1, false)}
	for i, step := range []struct {
		check             Answer
		eligible, failing bool
	}{{Failed, false, true}, {Elsewhere, true, false}, {Failed, true, true}, {Unsafe, false, true}, {Failed, false, true}, {Yes, true, false}} {
		d.check = step.check
		if calls := d.until(400 * (i + 1)); strings.Contains(calls, "move") {
			t.Fatalf("a standby runs %s", calls)
		}
		if r := d.Report(d.now); d.Eligible() != step.eligible || r.Failing != step.failing {
			t.Errorf("step %d, %s: eligible %v, %+v", i, step.check, d.Eligible(), r)
		}
	}
}

func TestAnAddressThatIsMovedAwayThreeTimesIsContested(t *testing.T) {
	d := holder(Yes, Yes)
	for i, want := range []int{0, 0, 3} {
		d.until(100*i + 50)
		d.Relayed(d.now)
		d.check = Elsewhere
		d.until(100*i + 55)
		if d.check = Yes; d.Report(d.now).TimesFoundElsewhere != want {
			t.Errorf("after %d times: %+v", i+1, d.Report(d.now))
		}
	}
	if d.until(700); d.Report(d.now).TimesFoundElsewhere != 0 {
		t.Error("it stays contested")
	}
}

func TestAFormerHolderIsDrainedAWhileAfterTheAddressHasLeft(t *testing.T) {
	d := holder(Yes, Yes)
	d.until(50)
	d.Release(d.now)
	d.Stop(d.now)
	d.expect(t, 57, "check@51 check@52 check@54", CloudHere)
	if _, ok := d.Drained(); ok {
		t.Fatal("drained while the cloud delivers here")
	}
	d.check = Elsewhere
	d.expect(t, 100, "check@58", CloudElsewhere)
	if at, ok := d.Drained(); !ok || at != 68*time.Second {
		t.Errorf("drained at %v, %v", at, ok)
	}
}

// The API says "here" before the packets follow, so the first of two moves leaves a doubt behind.
func TestAnOldDoubtCausesNoHandoverBeforeANewCheck(t *testing.T) {
	d := holder(Yes, Yes)
	d.until(2)
	d.relaying = true
	d.until(10)
	d.relaying = false
	d.until(35)
	d.check, d.relaying = Elsewhere, true
	d.expect(t, 36, "check@35 move@35", CloudMoving)
}
