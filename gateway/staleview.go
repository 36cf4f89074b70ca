package gateway

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A gateway that cannot follow its source, the API server or a directory, has the fault StaleView: it learns of no new pod. A
// holder with a fault hands its VIP over to a standby without that fault.
//
// If the source itself is down, all gateways have the fault, and no VIP should move. But they notice the outage, and its end,
// at different times. The holder may notice it 30 s before a standby, or reconnect after it, and the standby would seem healthier
// meanwhile. So a holder starts to report the fault late, and a standby stops late.
const (
	// holderWaitsFor is how long a holder waits before it reports the fault. It covers client-go's health check, which pings a
	// silent server after 30 s.
	holderWaitsFor    = 35 * time.Second
	standbyReportsFor = time.Minute // how long a standby keeps reporting the fault after its end
)

// staleView tracks whether the gateway's problems include the fault StaleView.
type staleView struct {
	present         bool
	began, lastSeen time.Time // of the latest period with the fault
}

func (s *staleView) observe(now time.Time, problems []cluster.Problem) {
	was := s.present
	isStaleView := func(p cluster.Problem) bool { return p.Harm.Fault&cluster.StaleView != 0 }
	if s.present = slices.ContainsFunc(problems, isStaleView); !s.present {
		return
	}
	if s.lastSeen = now; !was {
		s.began = now
	}
}

// fault returns StaleView if the gateway should report that fault now, and otherwise 0. holds is true for a holder, and false
// for a standby.
func (s *staleView) fault(now time.Time, holds bool) cluster.Faults {
	// A holder reports the fault once it has lasted long enough. A standby reports it at once, and for a while after its end.
	holderReports := holds && s.present && now.Sub(s.began) >= holderWaitsFor
	standbyReports := !holds && now.Sub(s.lastSeen) < standbyReportsFor
	if holderReports || standbyReports {
		return cluster.StaleView
	}
	return 0
}
