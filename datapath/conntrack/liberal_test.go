package conntrack

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func defaultTimeouts() Timeouts {
	t := Timeouts{unacknowledged: 300 * time.Second, retransmitted: 300 * time.Second}
	t.tcp[TCPEstablished], t.tcp[tcpClose] = 120*time.Hour, 10*time.Second
	return t
}

// lifetime returns how long an entry without further packets lasts while it is refreshed, up to a month.
func lifetime(t Timeouts, e Entry) (lived time.Duration) {
	for e.Timeout > 0 && lived < 30*24*time.Hour {
		if c, must := t.correctionFor(&e, 6*time.Second); must {
			e.tcpFlags = e.tcpFlags&^c.change.mask | c.change.value
			if c.Timeout != 0 {
				e.Timeout = c.Timeout
			}
		}
		step := min(e.Timeout, t.RefreshEvery())
		e.Timeout, lived = e.Timeout-step, lived+step
	}
	return lived
}

func TestTendGivesAnIdleConnectionOneOrdinaryTimeout(t *testing.T) {
	const short, days = 300 * time.Second, 120 * time.Hour
	strict := func(e Entry, left time.Duration) Entry {
		e.tcpFlags = 0
		e.Timeout = left
		return e
	}
	for _, c := range []struct {
		what   string
		change func(*Entry, *Timeouts)
		want   time.Duration
	}{
		{"unacknowledged data", func(e *Entry, _ *Timeouts) { e.tcpFlags |= unacknowledged }, days + time.Minute},
		{"a zero window or retransmissions, which no flag shows", func(*Entry, *Timeouts) {}, days + time.Minute},
		{"an ordinary timeout", func(e *Entry, _ *Timeouts) { e.Timeout = days }, days},
		{"a standby's timeout", func(e *Entry, _ *Timeouts) { e.Timeout = MinStandbyTimeout }, MinStandbyTimeout},
		{"a host that keeps connections for six minutes", func(_ *Entry, t *Timeouts) { t.tcp[TCPEstablished] = 6 * time.Minute }, short},
		{"a reset connection", func(e *Entry, _ *Timeouts) { e.tcpFlags &^= prolongable }, short},
		{"a strict entry with unacknowledged data", func(e *Entry, _ *Timeouts) { e.tcpFlags = unacknowledged }, short},
		{"a strict entry after repeated ACKs", func(e *Entry, _ *Timeouts) { e.tcpFlags = 0 }, days + time.Minute},
		{"a strict entry with an ordinary timeout", func(e *Entry, _ *Timeouts) { *e = strict(*e, days) }, days},
		{"a strict entry after an RST", func(e *Entry, _ *Timeouts) { *e = strict(*e, 3*time.Second) }, 3 * time.Second},
		{"an unanswered connection", func(e *Entry, _ *Timeouts) { e.Status = 0 }, short},
		{"a closing connection", func(e *Entry, _ *Timeouts) { e.TCPState = tcpFinWait }, short},
	} {
		timeouts := defaultTimeouts()
		e := Entry{Original: Tuple{Protocol: unix.IPPROTO_TCP}, TCPState: TCPEstablished, Status: SeenReply, Timeout: short, tcpFlags: liberal.value}
		c.change(&e, &timeouts)
		if got := lifetime(timeouts, e); got != c.want {
			t.Errorf("%s: the entry lasts %s, want %s", c.what, got, c.want)
		}
	}
}

// The packet may have been an RST whose report is still on its way.
func TestTendLeavesAnEntryThatHasJustSeenAPacket(t *testing.T) {
	timeouts := defaultTimeouts()
	timeouts.retransmitted = time.Minute
	for left, prolonged := range map[time.Duration]bool{300: false, 294: false, 293: true, 61: true, 59: false, 53: true, 10: false, 9: false, 3: true} {
		e := Entry{Original: Tuple{Protocol: unix.IPPROTO_TCP}, TCPState: TCPEstablished, Status: SeenReply, Timeout: left * time.Second, tcpFlags: liberal.value}
		if _, must := timeouts.correctionFor(&e, 6*time.Second); must != prolonged {
			t.Errorf("with %s left, the entry is prolonged: %t", e.Timeout, must)
		}
		if _, must := timeouts.correctionFor(&e, 0); !must {
			t.Errorf("with %s left, the last pass does not prolong the entry", e.Timeout)
		}
	}
}

func TestTendTakesBackAConnectionThatOutlivedAnRST(t *testing.T) {
	e := Entry{Original: Tuple{Protocol: unix.IPPROTO_TCP}, TCPState: TCPEstablished, Status: SeenReply, Timeout: time.Hour, tcpFlags: beLiberal | maxAckSet}
	if c, _ := defaultTimeouts().correctionFor(&e, 0); c.change != (flagChange{prolongable, prolongable | maxAckSet}) || c.Timeout != 0 {
		t.Errorf("the correction is %+v with timeout %s", c.change, c.Timeout)
	}
}
