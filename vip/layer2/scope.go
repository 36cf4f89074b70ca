package layer2

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// scopeForCilium returns the scope for a VIP's address. On a node with Cilium it turns RT_SCOPE_HOST into RT_SCOPE_NOWHERE.
// Otherwise, if the VIP is public and the node's own addresses are private, Cilium would choose the VIP as the address to
// masquerade all pods to.
//
// Cilium is recognized by its device cilium_host. After a boot, that device is missing until Cilium starts. So a device cnisally0
// counts too: Sallyport's tunnel device has that name on a node with Cilium.
func (h *Host) scopeForCilium(scope uint8) uint8 {
	for _, name := range []string{tunnel.CiliumHost, tunnel.CiliumIgnoredPrefix + "0"} {
		if _, err := h.links.LinkByName(name); err == nil && scope == unix.RT_SCOPE_HOST {
			return unix.RT_SCOPE_NOWHERE
		}
	}
	return scope
}
