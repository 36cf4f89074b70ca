//go:build linux

package check

import (
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// Obstacles returns the settings and limits of this host's kernel that keep the VIPs' packets from arriving. It reads only four
// short files, so `sallyport status` and `sallyport trace` can afford it on every request. program is "agent" or "gateway".
func Obstacles(program string, vips []status.VIP) []cluster.Problem {
	h := doctor.Host{Program: program}
	for _, v := range vips {
		h.VIPs = append(h.VIPs, doctor.VIPFromStatus(v))
	}
	readObstacles(&h.Kernel)
	return doctor.Obstacles(h)
}

// readObstacles reads conntrack's fill level and the fwmark_reflect sysctls. With fwmark_reflect=1, selected pods miss
// the ICMP errors about oversized packets. A value that cannot be read stays zero.
func readObstacles(k *doctor.Kernel) {
	k.ConntrackCount, _ = sysctl.Int(conntrackSysctl + "count")
	k.ConntrackMax, _ = sysctl.Int(conntrackSysctl + "max")
	four, _ := sysctl.Int("net/ipv4/fwmark_reflect")
	six, _ := sysctl.Int("net/ipv6/fwmark_reflect")
	k.FwmarkReflect, k.FwmarkReflect6 = four == 1, six == 1
}

// EventProblems returns a problem if the sysctl nf_conntrack_events is 0, because conntrack replication needs the events.
func EventProblems() []cluster.Problem {
	if on, err := sysctl.Int(conntrackSysctl + "events"); err != nil || on != 0 {
		return nil
	}
	return []cluster.Problem{doctor.EventsOff()}
}
