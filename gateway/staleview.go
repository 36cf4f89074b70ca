package gateway

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A gateway that cannot follow the API server has the fault StaleView: it learns of no new pod. A holder with a fault hands its
// VIP over to a standby without that fault.
//
// If the API server itself is down, all gateways have the fault, but they notice the outage, and its end, at different times.
// That must not move a VIP. So a holder reports the fault later than a standby, and a standby reports it for longer.
const (
	// noticedWithin is how long a holder waits before it reports the fault. It covers client-go's health check, which pings a
	// silent server after 30 s.
	noticedWithin    = 35 * time.Second
	reconnectsWithin = time.Minute // how long a standby keeps reporting the fault after its end
)

// staleView tracks whether the gateway's problems include the fault StaleView, and when they first and last did.
type staleView struct {
	present     bool
	first, last time.Time // first is the start of the latest period with the fault
}

func (s *staleView) observe(now time.Time, problems []cluster.Problem) {
	was := s.present
	if s.present = slices.ContainsFunc(problems, func(p cluster.Problem) bool { return p.Harm.Fault&cluster.StaleView != 0 }); !s.present {
		return
	}
	if s.last = now; !was {
		s.first = now
	}
}

// fault returns StaleView if the gateway should report that fault now, and otherwise 0. holds is true for a holder, and false
// for a standby.
func (s *staleView) fault(now time.Time, holds bool) cluster.Faults {
	if holds && s.present && now.Sub(s.first) >= noticedWithin || !holds && now.Sub(s.last) < reconnectsWithin {
		return cluster.StaleView
	}
	return 0
}
