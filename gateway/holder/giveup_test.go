package holder

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/election"
)

func TestTheLastEligibleGatewayHasNoSuccessor(t *testing.T) {
	names, _, elected := group(t, election.Profiles[election.ForTests])
	var holder *electionLoop
	await.True(t, "a holder with a successor", func() bool {
		holder = elected[elected[names[0]].State(one.Addr).Holder]
		return holder != nil && holder.hasSuccessor(one.Addr)
	})
	for _, name := range names {
		if elected[name] != holder {
			elected[name].setIneligible(one.Addr, hangReason)
		}
	}
	if holder.hasSuccessor(one.Addr) {
		t.Error("it has a successor, although all others are barred")
	}
}
