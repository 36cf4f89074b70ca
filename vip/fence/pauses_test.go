package fence

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// steps calls pause at each point at which a renewal can be paused: around each packet, and around the Bypass's deadline.
type steps struct {
	pause    func()
	deadline time.Duration
}

func (s *steps) Until(_ netip.Addr, until time.Duration) error {
	s.pause()
	s.deadline = until
	s.pause()
	return nil
}

// openTables returns the tables in which both timers of the VIP run. It leaves out arpTable, whose renewals a backlog can delay.
func (s station) openTables(t *testing.T) (open []string) {
	for _, table := range []table{ipv4Table, guardTable} {
		running := 0
		for _, set := range timerSets {
			ethernet.Must(t, s.fence.nft.Elements(table.Table, set, func(wire.Element) { running++ }))
		}
		if running == len(timerSets) {
			open = append(open, fmt.Sprint(table.Table))
		}
	}
	return open
}

// The first pause takes most of the lease, so that a timeout which was computed before it outlasts the lease. The second
// pause, which may follow at once, lasts until the lease has ended.
func TestNoPausesKeepTheFenceOpenAfterTheLease(t *testing.T) {
	const lease, points = 100 * time.Millisecond, 8 // a delayed packet is sent again
	a := stations(t, addr, "a")["a"]
	a.install(t)
	send := a.fence.send
	s := &steps{pause: func() {}}
	a.fence.send = func(addr netip.Addr, number uint16) error {
		s.pause()
		defer s.pause()
		return send(addr, number)
	}
	ethernet.Must(t, a.fence.SetBypass(s))
	ethernet.Must(t, a.fence.AllowBypass(only, true))
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	if len(a.openTables(t)) != 2 || s.deadline == 0 {
		t.Fatalf("a renewal opens %v, and the Pass until %v", a.openTables(t), s.deadline)
	}
	for _, renews := range []bool{false, true} {
		for first := range points {
			for second := first; second < points; second++ {
				s.pause = func() {}
				ethernet.Must(t, a.fence.Close(only))
				until, point := boottime.Now()+lease, 0
				if renews {
					_ = a.fence.RenewUntil(only, until) // it fails if the machine stalls
				}
				endLease := func() {
					time.Sleep(until + lease/4 - boottime.Now()) // the ticks of a virtual machine can be late
					if open := a.openTables(t); len(open) > 0 || s.deadline > until {
						t.Errorf("renews %t, pauses at %d and %d: after the lease %v are open, and the Pass for %v", renews, first, second, open, s.deadline-until)
					}
				}
				s.pause = func() {
					if point == first {
						time.Sleep(lease * 6 / 10)
					}
					if point >= second {
						endLease()
					}
					point++
				}
				_ = a.fence.RenewUntil(only, until) // most of these are too late
				endLease()
			}
		}
	}
}
