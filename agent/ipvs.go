package agent

import (
	"net"
	"os"

	"github.com/sallyport/sallyport/host/doctor"
)

// hasIPVS reports whether the kernel has loaded IPVS. The agent need not watch for that. IPVS is loaded before it gets its
// first Service. Adding that Service's address to the node then makes the agent rebuild its rules, which calls hasIPVS again.
func hasIPVS() bool {
	_, err := os.Stat("/proc/net/ip_vs")
	return err == nil
}

// usesIPVS reports whether kube-proxy runs in IPVS mode on this node.
func usesIPVS() bool {
	_, err := net.InterfaceByName(doctor.IPVS)
	return err == nil
}
