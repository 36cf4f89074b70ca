package layer2

import (
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// besideCilium turns the scope host into the scope nowhere on a node of Cilium. Cilium masquerades all pods as a public
// address of any other scope, if the node's own addresses are private. The tunnel device is the sign after a boot,
// before Cilium has started.
func (h *Host) besideCilium(scope uint8) uint8 {
	for _, name := range []string{tunnel.CiliumHost, tunnel.HiddenPrefix + "0"} {
		if _, err := h.links.LinkByName(name); err == nil && scope == unix.RT_SCOPE_HOST {
			return unix.RT_SCOPE_NOWHERE
		}
	}
	return scope
}
