package objects

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
)

// hasSharedGateway reports whether OVN-Kubernetes runs in shared gateway mode, according to the annotation that it sets on
// each Node. In that mode pods' packets bypass the node's netfilter, so Sallyport cannot steer them.
func hasSharedGateway(n *corev1.Node) bool {
	var gateways struct{ Default struct{ Mode string } }
	return json.Unmarshal([]byte(n.Annotations["k8s.ovn.org/l3-gateway-config"]), &gateways) == nil && gateways.Default.Mode == "shared"
}
