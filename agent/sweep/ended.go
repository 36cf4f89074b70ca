package sweep

import (
	"context"
	"net/netip"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

// AskForEnded asks a VIP's holder for the connections that it has ended, and has the next sweep reset them. It does not
// block, and may be called from any goroutine.
func (s *Sweeper) AskForEnded(vip netip.Addr) {
	if _, isAsking := s.askingForEnded.LoadOrStore(vip, true); isAsking {
		return
	}
	go func() {
		defer s.askingForEnded.Delete(vip)
		ended := s.cfg.EndedAtHolder(context.Background(), vip)
		for _, e := range ended {
			s.endedAtHolder.Store(e.Original, vip)
		}
		if len(ended) > 0 {
			s.cfg.Reapply()
		}
	}()
}

// resetEndedAtHolder resets the connections that a holder has ended, if they are still open and use that holder's VIP.
func (s *Sweeper) resetEndedAtHolder(v View) error {
	byVIP := map[netip.Addr][]conntrack.Tuple{}
	for tuple, vip := range s.endedAtHolder.Range {
		byVIP[vip.(netip.Addr)] = append(byVIP[vip.(netip.Addr)], tuple.(conntrack.Tuple))
	}
	c := &s.change
	for vip, tuples := range byVIP {
		var open []conntrack.Entry
		if err := conntrack.LookUp(tuples, func(e *conntrack.Entry) {
			if e.Open() && c.PolicyRoutes[c.MarkOf(e)].VIP == vip {
				open = append(open, *e)
			}
		}); err != nil {
			return err
		}
		if err := s.reset(open, v); err != nil {
			return err
		}
		for _, tuple := range tuples {
			s.endedAtHolder.Delete(tuple)
		}
	}
	return nil
}
