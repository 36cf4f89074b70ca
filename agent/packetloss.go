package agent

import (
	"net/netip"
	"os"
	"regexp"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// This file detects known causes of packet loss for `sallyport doctor` (see docs/start/developers.md). It ignores read errors.

// usualTunnelPorts are those of VXLAN, VXLAN-GPE and Geneve, and Linux's default for VXLAN.
var usualTunnelPorts = []uint16{4789, 4790, 6081, 8472}

// tunnellingPods returns the pods that have a UDP flow through a VIP to one of usualTunnelPorts, and so probably run a tunnel of
// their own. Their UDP checksums can be wrong while this node holds the VIP. The result is doctor.Kernel.TunnellingPods.
func tunnellingPods(markOf ctmark.Reader) (pods []netip.Addr) {
	_, _ = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		if o := e.Original; markOf(e) != 0 && o.Protocol == unix.IPPROTO_UDP && slices.Contains(usualTunnelPorts, o.DstPort) {
			pods = append(pods, o.Src)
		}
		return false
	})
	return cluster.SortedAddrs(pods)
}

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
