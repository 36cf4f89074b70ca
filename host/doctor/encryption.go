package doctor

import "github.com/sallyport/sallyport/cluster"

// encryption is a check of `sallyport doctor`. It tells a user whose CNI encrypts pod traffic with WireGuard that the tunnel
// to the gateways bypasses that encryption.
func encryption(h Host) []cluster.Problem {
	if h.Kernel.BypassedWireGuard == "" { // the name of the CNI's WireGuard interface, if the tunnel bypasses it
		return nil
	}
	return []cluster.Problem{cluster.TunnelNotEncrypted.Advise(cluster.KindInterface.Named(h.Kernel.BypassedWireGuard),
		"the CNI's WireGuard does not encrypt the tunnel to the gateways")}
}
