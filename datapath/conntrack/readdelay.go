package conntrack

import (
	"time"

	"golang.org/x/sys/unix"
)

// A Listener lets conntrack events accumulate in its socket before it reads them. A connection that begins and ends during that
// delay is not replicated, which saves every gateway most of the work of short connections. But if the holder crashes, the
// standbys lack the connections of its unread events. So the long delay, busyMillis, applies only while at least busyConnections
// connections begin within busyWindow. Otherwise the delay is calmMillis.
const (
	calmMillis      = 4
	busyMillis      = 45 // so that a new connection reaches a standby within about 50 ms
	busyConnections = 1000
	busyWindow      = time.Second
)

// There is no delay while fewer than sparseEvents arrive within sparseWindow. A delay would then gather little, and cost one
// more wake-up.
const (
	sparseEvents = 20
	sparseWindow = 50 * time.Millisecond
)

// eventRate has two ring buffers: the times at which the last busyConnections connections began, and those at which the last
// sparseEvents events arrived.
type eventRate struct {
	began [busyConnections]time.Time
	next  int // the index of the oldest in began

	arrived     [sparseEvents]time.Time
	nextArrival int // the index of the oldest in arrived
}

// note records the events.
func (p *eventRate) note(events []Event, now time.Time) {
	for i := range events {
		p.arrived[p.nextArrival] = now
		p.nextArrival = (p.nextArrival + 1) % sparseEvents
		if events[i].startsConnection() {
			p.began[p.next] = now
			p.next = (p.next + 1) % busyConnections
		}
	}
}

// readDelayMillis returns for how many milliseconds events should now accumulate before a read.
func (p *eventRate) readDelayMillis(now time.Time) int64 {
	if now.Sub(p.began[p.next]) < busyWindow {
		return busyMillis
	}
	if now.Sub(p.arrived[p.nextArrival]) < sparseWindow {
		return calmMillis
	}
	return 0
}

// startsConnection reports whether the event shows that a connection has begun to need replication. A TCP connection does so once
// it is established, and any other with its first reply.
func (ev *Event) startsConnection() bool {
	e := &ev.Entry
	if ev.Kind != Updated || ev.ByThisProcess {
		return false
	}
	if e.Original.Protocol == unix.IPPROTO_TCP {
		return e.TCPState == TCPEstablished
	}
	// The kernel sends an update for the first reply, and may send another when it marks the entry as assured. Count only the first.
	return e.Status&Assured == 0
}
