package agent

import (
	"net"
	"os"

	"github.com/sallyport/sallyport/host/doctor"
)

// isIPVSLoaded reports whether the kernel has loaded IPVS. The agent calls it whenever it rebuilds its rules, and need not watch
// for the module. If IPVS is loaded later, the address of its first Service is then added to the node, which causes a rebuild.
func isIPVSLoaded() bool {
	_, err := os.Stat("/proc/net/ip_vs")
	return err == nil
}

// kubeProxyUsesIPVS reports whether kube-proxy runs in IPVS mode on this node, in which it creates a dummy interface.
func kubeProxyUsesIPVS() bool {
	_, err := net.InterfaceByName(doctor.IPVS)
	return err == nil
}
