package conntrack

import (
	"time"

	"golang.org/x/sys/unix"
)

// Events gather before they are read. A connection that begins and ends meanwhile is not replicated, which saves every
// gateway most of the work of short connections. But a crash loses those that are gathering, so the time is long only
// while busyBegins connections begin within busyWindow.
const (
	calmMillis = 4
	busyMillis = 45 // with the way to a standby, less than 50 ms
	busyBegins = 1000
	busyWindow = time.Second
)

// pace records when the last busyBegins connections began.
type pace struct {
	began [busyBegins]time.Time
	next  int // the oldest
}

// note records the connections that begin among the events.
func (p *pace) note(events []Event, now time.Time) {
	for i := range events {
		if events[i].begins() {
			p.began[p.next] = now
			p.next = (p.next + 1) % busyBegins
		}
	}
}

// together returns for how many milliseconds events are to gather now.
func (p *pace) together(now time.Time) int64 {
	if now.Sub(p.began[p.next]) < busyWindow {
		return busyMillis
	}
	return calmMillis
}

// begins reports whether the event is the first of a connection that is replicated: TCP once established, others once answered.
func (ev *Event) begins() bool {
	e := &ev.Entry
	if ev.Kind != Updated || ev.Asked {
		return false
	}
	if e.Original.Protocol == unix.IPPROTO_TCP {
		return e.TCPState == TCPEstablished
	}
	return e.Status&Assured == 0
}
