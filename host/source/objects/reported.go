package objects

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Reported converts the two facts that agents need from a route's status. Pending says that the status does not describe the
// current spec yet. Problems has the condition Dropping, by which the gateways say that the route's traffic is dropped.
//
// A condition is ignored if it was written for an earlier generation of the spec.
func Reported(r *v1alpha1.EgressRoute) cluster.Reported {
	out := cluster.Reported{Pending: r.Status.ObservedGeneration != r.Generation}
	for _, c := range r.Status.Conditions {
		if c.Type == v1alpha1.Dropping && c.Status != metav1.ConditionFalse && c.ObservedGeneration == r.Generation {
			p := cluster.RouteDropping.On(cluster.KindRoute.Named(r.Name), c.Message)
			p.Reason = cluster.Reason(c.Reason)
			out.Problems = append(out.Problems, p)
		}
	}
	return out
}
