package agent

import (
	"net"
	"os"

	"github.com/sallyport/sallyport/host/doctor"
)

// hasIPVS reports whether the kernel has loaded IPVS. No watch is needed: IPVS is loaded before its first Service, and adding
// that Service's address to the node triggers an apply.
func hasIPVS() bool {
	_, err := os.Stat("/proc/net/ip_vs")
	return err == nil
}

// usesIPVS reports whether kube-proxy runs in IPVS mode on this node.
func usesIPVS() bool {
	_, err := net.InterfaceByName(doctor.IPVS)
	return err == nil
}
