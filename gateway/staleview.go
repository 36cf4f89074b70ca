package gateway

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// The gateways notice an outage of the API server, and its end, at different times. Neither should move a VIP. So a holder
// reports the fault StaleView later than a standby, and a standby reports it for longer.
const (
	// noticedWithin covers client-go's health check, which pings a silent server after 30 s.
	noticedWithin    = 35 * time.Second
	reconnectsWithin = time.Minute // how long a standby keeps reporting the fault after its end
)

// staleView tracks whether the gateway's problems include the fault StaleView, and when they first and last did.
type staleView struct {
	present     bool
	first, last time.Time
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

// fault returns StaleView if a holder, or a standby if holds is false, should report that fault now.
func (s *staleView) fault(now time.Time, holds bool) cluster.Faults {
	if holds && s.present && now.Sub(s.first) >= noticedWithin || !holds && now.Sub(s.last) < reconnectsWithin {
		return cluster.StaleView
	}
	return 0
}
