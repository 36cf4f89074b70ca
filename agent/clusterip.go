package agent

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/host/status"
)

// describeClusterIPs adds a note if the rules have rejected connections to a ClusterIP that a route lists as a destination. It
// adds a note instead of a problem, because the counter keeps its value after the route is corrected, so a problem would never
// clear.
func describeClusterIPs(s *status.Status, _ cluster.Plan) {
	if s.Dropped[steer.ByClusterIP].Packets > 0 {
		s.Notes = append(s.Notes, cluster.Problem{
			Object: cluster.KindNode.Named(s.Node), Reason: cluster.Misconfigured, Effect: cluster.Drop,
			Message: "connections to a route's destination were rejected, because it is a Service's address and routes match after Service DNAT: " +
				"list the addresses of the Service's endpoints in the route",
		})
	}
}
