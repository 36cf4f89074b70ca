package agent

import (
	"net"
	"os"

	"github.com/sallyport/sallyport/host/doctor"
)

// isIPVSLoaded reports whether the kernel has loaded IPVS. Such a node needs extra rules (steer.Node.IPVS), because IPVS DNATs a
// packet too late for it to enter the tunnel.
//
// The agent checks whenever it rebuilds its rules, and need not watch for the module. If IPVS is loaded later, the node gets the
// address of the first IPVS Service, and that new address causes a rebuild.
func isIPVSLoaded() bool {
	_, err := os.Stat("/proc/net/ip_vs")
	return err == nil
}

// kubeProxyUsesIPVS reports whether kube-proxy runs in IPVS mode on this node, in which it creates a dummy interface.
func kubeProxyUsesIPVS() bool {
	_, err := net.InterfaceByName(doctor.IPVS)
	return err == nil
}
