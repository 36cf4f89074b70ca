package agent

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/status"
)

// holdAdvice has a message for each drop counter that shows a mistake in a route.
var holdAdvice = []struct {
	counter string
	kind    *cluster.ProblemKind
	message string
}{
	{steer.ByClusterIP, cluster.DestinationIsClusterIP,
		"connections to a route's destination were rejected, because it is a Service's address and routes match after Service DNAT: " +
			"list the addresses of the Service's endpoints in the route"},
	{steer.InPodPool, cluster.DestinationInPodPool,
		"connections to a route's destination were dropped, because it is inside the pod pool, " +
			"where routes steer only hostnames and CIDRs of at most 256 addresses: list the partner in that form, add it to except, or narrow --pod-pool"},
	{steer.InBlock, cluster.DestinationInBlock,
		"connections to a route's destination were rejected, because it is inside a block of egress IPs: " +
			"narrow the block, or add the host to the route's except"},
}

// describeHolds adds a note for each of these counters that is not zero. It adds notes instead of problems, because a counter
// keeps its value after the route is corrected, so a problem would never clear.
func describeHolds(s *status.Status, _ cluster.Plan) {
	for _, advice := range holdAdvice {
		if s.Dropped[advice.counter].Packets > 0 {
			s.Notes = append(s.Notes, advice.kind.On(cluster.KindNode.Named(s.Node), advice.message))
		}
	}
}
