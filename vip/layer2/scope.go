package layer2

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// scopeForCilium returns the scope for a VIP's address. On a node with Cilium it turns RT_SCOPE_HOST into RT_SCOPE_NOWHERE. If
// the node's own addresses are private, Cilium would otherwise masquerade all pods to a public VIP. After a boot, before Cilium
// has started, the name of the tunnel device shows that the node has Cilium.
func (h *Host) scopeForCilium(scope uint8) uint8 {
	for _, name := range []string{tunnel.CiliumHost, tunnel.CiliumIgnoredPrefix + "0"} {
		if _, err := h.links.LinkByName(name); err == nil && scope == unix.RT_SCOPE_HOST {
			return unix.RT_SCOPE_NOWHERE
		}
	}
	return scope
}
