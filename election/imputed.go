package election

import (
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Impute sets the faults that other members have for a VIP and may not report, such as a feature that their release lacks.
func (m *Machine) Impute(vip string, faults map[string]cluster.Faults) {
	if c := m.contest(vip); c != nil {
		c.imputed = faults
	}
}

// passesOver reports whether this member ignores a candidate's Canvass. A candidate with imputed faults does not wait for
// the healthy members, so they get one lease to succeed a failed holder. To the candidate this is a lost message.
func (c *contest) passesOver(now time.Duration, candidate string) bool {
	return c.imputed[candidate] != 0 && c.faults == 0 && !c.isReleased(c.promised) && now < c.holderUntil+c.m.lease.Length
}
