package agent

import (
	"os"
	"regexp"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// This file detects a known cause of packet loss for `sallyport doctor` (see docs/start/developers.md). It ignores read errors.

var hasFragmented = regexp.MustCompile(`Ip6FragOKs\s+[1-9]`)

// refragments reports whether this node has fragmented IPv6 datagrams for the tunnel while br_netfilter is on and a veth is on a
// bridge. Such datagrams of pods behind a bridge are lost on a path with a smaller MTU. The sysctl alone says little, because
// most clusters set it. The result is doctor.Kernel.Refragments.
func refragments(tunnelDevice string) bool {
	filters, _ := sysctl.Int("net/bridge/bridge-nf-call-ip6tables")
	counters, _ := os.ReadFile("/proc/net/dev_snmp6/" + tunnelDevice)
	if filters != 1 || !hasFragmented.Match(counters) {
		return false
	}
	links, _ := listwatch.RetryDump(netlink.LinkList)
	return slices.ContainsFunc(links, func(l netlink.Link) bool { return l.Type() == "veth" && l.Attrs().MasterIndex != 0 })
}
