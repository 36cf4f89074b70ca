package objects

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"
)

// hasSharedGateway reads the gateway mode that OVN-Kubernetes records on each Node.
func hasSharedGateway(n *corev1.Node) bool {
	var gateways struct{ Default struct{ Mode string } }
	return json.Unmarshal([]byte(n.Annotations["k8s.ovn.org/l3-gateway-config"]), &gateways) == nil && gateways.Default.Mode == "shared"
}
