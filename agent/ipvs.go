package agent

import (
	"net"
	"os"

	"github.com/sallyport/sallyport/host/doctor"
)

// hasIPVS reports whether the kernel has loaded IPVS. That comes before the first Service, whose address causes an apply.
func hasIPVS() bool {
	_, err := os.Stat("/proc/net/ip_vs")
	return err == nil
}

// usesIPVS reports whether kube-proxy runs in IPVS mode on this node.
func usesIPVS() bool {
	_, err := net.InterfaceByName(doctor.IPVS)
	return err == nil
}
