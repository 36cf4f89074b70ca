package holder

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/election/gossip"
)

// CheckVotersReachable is a readiness check. It returns an error unless this gateway could form a quorum with each live voter,
// which is a gateway whose vote counts. That needs two things:
//   - The two gateways count each other's votes.
//   - Gossip datagrams pass both ways. This is checked only until it has been true once for all live voters (o.votersReached).
//     Otherwise one gateway that later stops receiving would make all others unready.
func (o *Owner) CheckVotersReachable() error {
	e := o.electionLoop
	e.mu.Lock()
	othersVoters := e.machine.OthersVoters()
	e.mu.Unlock()
	var recent []string // the voters that the election has heard within the last lease
	if states := e.states(); len(states) > 0 {
		recent = states[0].Recent
	}
	live := slices.DeleteFunc(o.cfg.Gossip.Members(), func(m gossip.Member) bool {
		isGone := !m.Alive && !slices.Contains(recent, m.Name)
		return m.Self || m.Name == "" || isGone
	})
	// A member with an RTT has answered a gossip probe already. Any other is pinged now, by Gossip.Answers.
	answers := func(m gossip.Member) bool { return o.votersReached.Load() || m.RTT > 0 || o.cfg.Gossip.Answers(m) }
	err := e.electors.checkReachable(o.cfg.Name, live, othersVoters, answers)
	if err == nil && len(live) > 0 {
		o.votersReached.Store(true)
	}
	return err
}

// checkReachable implements CheckVotersReachable for the gateway named self. The receiver lists the voters as this gateway is
// configured. othersVoters lists them as the other gateways are configured, and is nil if that is not known. answers reports
// whether a member replies to datagrams.
func (e electors) checkReachable(self string, live []gossip.Member, othersVoters []string, answers func(gossip.Member) bool) error {
	if othersVoters != nil && !slices.Contains(othersVoters, self) {
		return fmt.Errorf("the other gateways count the votes of %s, but not that of %s: correct --name or %s",
			strings.Join(othersVoters, ", "), self, e.flag())
	}
	for _, m := range live {
		switch votes := e.has(gossip.Message{From: m.Name, Addr: m.Addr}); {
		case !votes && slices.Contains(othersVoters, m.Name):
			return fmt.Errorf("%s lacks gateway %s at %s, whose vote the other gateways count: correct %[1]s",
				e.flag(), m.Name, m.Addr.Addr())
		case votes && !answers(m):
			return fmt.Errorf("gateway %s at %s does not answer this gateway's datagrams: allow UDP %d between the gateways in both directions", m.Name, m.Addr.Addr(), m.Addr.Port())
		}
	}
	return nil
}
