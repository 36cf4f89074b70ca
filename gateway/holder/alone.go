package holder

import (
	"errors"
	"fmt"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

// RunAlone lets this gateway hold VIPs without a quorum of voters, until a quorum is back. It is the operator's override for
// when the other gateways are down. Unless confirmed is true, it only checks whether that is possible.
func (o *Owner) RunAlone(confirmed bool) (status.Alone, error) {
	answer := status.Alone{Gateway: o.cfg.Name, Replicas: o.cfg.Replicas}
	machine := o.electionLoop.machine
	// This error stands if the election loop has ended, and so does not run the function.
	err := errors.New("it is stopping")
	o.electionLoop.runOnLoop(func(now time.Duration) election.Ready {
		ready := machine.Tick(now)
		// RunAlone repeats the check of MayRunAlone.
		if err = machine.MayRunAlone(); confirmed {
			err = machine.RunAlone()
		}
		answer.Alone = machine.Alone()
		answer.Voters = machine.Status()[0].Voters // the same for every VIP
		return ready
	})
	if err != nil {
		return answer, fmt.Errorf("gateway %s cannot run alone: %w", o.cfg.Name, err)
	}
	if confirmed {
		o.log.Warn("running without a quorum, as the operator has asked", "voters", answer.Voters)
	}
	return answer, nil
}
