package manifest

import (
	"encoding/json"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kjson "sigs.k8s.io/json"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// salvageRoute returns the parts of an invalid route that can still be parsed, so that its pods can fail closed. It returns false
// if a selector has a mistake: the parser skips a misspelt field, and the empty selector that may remain would block every pod.
// It also returns false if a selector is missing, and in the other cases of objects.Salvage.
func salvageRoute(name string, raw []byte) (cluster.InvalidRoute, bool) {
	var route v1alpha1.EgressRoute
	var written struct {
		Spec map[string]json.RawMessage `json:"spec"`
	}
	_ = kjson.UnmarshalCaseSensitivePreserveInts(raw, &route) // it skips the values of a wrong type
	_ = kjson.UnmarshalCaseSensitivePreserveInts(raw, &written)
	for _, field := range []string{"namespaceSelector", "podSelector"} {
		if unknown, err := kjson.UnmarshalStrict(written.Spec[field], new(metav1.LabelSelector)); err != nil || len(unknown) > 0 {
			return cluster.InvalidRoute{}, false
		}
	}
	return objects.Salvage(name, route.Spec)
}
