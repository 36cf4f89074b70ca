package status

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// Nodes has a VIP's node= and prefer=, and the gateways' nodes that match them. A gateway that is down is listed too.
type Nodes struct {
	Terms     cluster.NodeTerms `json:"terms,omitempty"`
	Matching  []string          `json:"matching,omitempty"`
	Prefer    cluster.NodeTerms `json:"prefer,omitempty"`
	Preferred []string          `json:"preferred,omitempty"`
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
