package objects

import (
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// Reported converts the part of a route's status that agents need: whether it describes the current spec, and the condition
// Dropping, by which the gateways say that the route's traffic is dropped. It ignores a condition that was written for an
// earlier generation of the spec, which a gateway of an older release leaves in place.
func Reported(r *v1alpha1.EgressRoute) cluster.Reported {
	out := cluster.Reported{Pending: r.Status.ObservedGeneration != r.Generation}
	for _, c := range r.Status.Conditions {
		if c.Type == v1alpha1.Dropping && c.Status != metav1.ConditionFalse && c.ObservedGeneration == r.Generation {
			out.Problems = append(out.Problems, cluster.Problem{
				Object: cluster.KindRoute.Named(r.Name), Reason: cluster.Reason(c.Reason), Message: c.Message, Effect: cluster.Drop,
			})
		}
	}
	return out
}
