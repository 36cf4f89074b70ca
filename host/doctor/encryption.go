package doctor

import "github.com/sallyport/sallyport/cluster"

func encryption(h Host) []Finding {
	if h.Kernel.BypassedWireGuard == "" {
		return nil
	}
	return finding(Info, cluster.KindInterface.Named(h.Kernel.BypassedWireGuard), "the CNI's WireGuard does not encrypt the tunnel to the gateways",
		"rely on TLS between pod and partner, or follow docs/reference/security.md#wireguard")
}
