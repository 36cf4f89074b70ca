package agent

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/status"
)

// describeClusterIPs explains the counter, which stays after the route is corrected. So this is only a note.
func describeClusterIPs(s *status.Status, _ cluster.Plan) {
	if s.Dropped[steer.ByClusterIP].Packets > 0 {
		s.Notes = append(s.Notes, cluster.Problem{
			Object: cluster.KindNode.Named(s.Node), Reason: cluster.Misconfigured, Effect: cluster.Drop,
			Message: "connections to a route's destination were rejected, because it is a Service's address and routes match after Service DNAT: " +
				"list the addresses of the Service's endpoints in the route",
		})
	}
}
