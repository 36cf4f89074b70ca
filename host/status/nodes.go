package status

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// Nodes describes on which nodes a VIP may be held. The options node= and prefer= of --vip select nodes by their labels. A
// node whose gateway is down is listed too.
type Nodes struct {
	Terms     cluster.NodeTerms `json:"terms,omitempty"`     // node=: only these nodes may hold the VIP
	Matching  []string          `json:"matching,omitempty"`  // the gateways' nodes that match Terms
	Prefer    cluster.NodeTerms `json:"prefer,omitempty"`    // prefer=
	Preferred []string          `json:"preferred,omitempty"` // the gateways' nodes that match Prefer
}

// String describes the VIP's placement, or returns "" for nil.
func (n *Nodes) String() string {
	if n == nil {
		return ""
	}
	var parts []string
	add := func(format string, terms cluster.NodeTerms, nodes []string) {
		if terms != nil {
			parts = append(parts, fmt.Sprintf(format, terms, cmp.Or(strings.Join(nodes, ", "), "no gateway")))
		}
	}
	add("only on %s (%s)", n.Terms, n.Matching)
	add("prefers %s (%s)", n.Prefer, n.Preferred)
	return strings.Join(parts, ", ")
}
