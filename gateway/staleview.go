package gateway

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// The gateways notice an outage of the API server, and its end, at different times. So that neither moves a VIP, a holder has
// the fault later than a standby, and a standby has it for longer.
const (
	// noticedWithin covers client-go's health check, which pings a silent server after 30 s.
	noticedWithin    = 35 * time.Second
	reconnectsWithin = time.Minute
)

// staleView follows whether the gateway's problems have the fault StaleView.
type staleView struct {
	is          bool
	first, last time.Time
}

func (s *staleView) note(now time.Time, problems []cluster.Problem) {
	was := s.is
	if s.is = slices.ContainsFunc(problems, func(p cluster.Problem) bool { return p.Harm.Fault&cluster.StaleView != 0 }); !s.is {
		return
	}
	if s.last = now; !was {
		s.first = now
	}
}

func (s *staleView) fault(now time.Time, holds bool) cluster.Faults {
	if holds && s.is && now.Sub(s.first) >= noticedWithin || !holds && now.Sub(s.last) < reconnectsWithin {
		return cluster.StaleView
	}
	return 0
}
