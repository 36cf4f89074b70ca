package doctor

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// arp is the doctor's check for arp_ignore. It returns the settings that keep the kernel from answering ARP for a VIP, which the
// host's gateway has reported as Problems. Their message comes from ARPIgnoreMessage and ends with arpCure, which a Finding shows
// separately.
func arp(h Host) []Finding {
	var out []Finding
	for _, p := range h.Problems {
		if isARP(p) {
			out = append(out, withReason(p.Reason, finding(Error, p.Object, strings.TrimSuffix(p.Message, ": "+arpCure), arpCure))...)
		}
	}
	return out
}

const arpIgnore = ".arp_ignore"

func isARP(p cluster.Problem) bool {
	return p.Object.Kind == cluster.KindSysctl && strings.HasSuffix(p.Object.Name, arpIgnore)
}

// arpCure is the advice for a wrong arp_ignore.
const arpCure = "set arp_ignore to 0, or to 1 as kube-proxy's strict ARP does, both for the interface and in net.ipv4.conf.all"

// ARPIgnoreMessage returns the message for a value of arp_ignore that keeps a gateway from answering for the VIP.
func ARPIgnoreMessage(value string, vip netip.Addr) string {
	return fmt.Sprintf("%s, so the kernel does not answer ARP requests for %s: %s", value, vip, arpCure)
}
