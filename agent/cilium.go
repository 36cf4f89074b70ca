package agent

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/steer"
	"github.com/sallyport/sallyport/tunnel"
)

// ciliumLocalRule is the priority to which Cilium moves the ip rule for local addresses.
const ciliumLocalRule = 100

// Problems returns the settings that break a part of Sallyport beside Cilium.
func (d *dataPlane) Problems() (problems []cluster.Problem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	add := func(flag, format string, args ...any) {
		problems = append(problems, cluster.Problem{Object: cluster.Object{Name: "Cilium"}, Field: flag, Reason: cluster.Misconfigured, Message: fmt.Sprintf(format, args...)})
	}
	t := d.cfg.Tunnel
	if d.cilium && t.RulePriority <= ciliumLocalRule {
		add("--rule-priority", "its ip rule for local addresses comes after priority %d, so callbacks do not reach the pods of this node: give all gateways and agents 105", t.RulePriority)
	}
	if d.cilium && !strings.HasPrefix(t.Device, tunnel.HiddenPrefix) {
		add("--tunnel-device", "it may attach its programs to %s, which cuts selected pods off: give all gateways and agents %s0", t.Device, tunnel.HiddenPrefix)
	}
	if d.catch == nil && hasDevice(steer.Inlet) {
		add("--bpf-dir", "an earlier agent's BPF programs are still attached, and can cut pods off from the routes' destinations: give the flag again, or reboot the node")
	}
	if d.cilium {
		for _, vip := range masqueradeAddresses(d.routes) {
			add("", "with eBPF masquerading of IPv6, it gives all pods of this node the VIP %s, the only global address of its interface: give the interface a global address", vip)
		}
	}
	return problems
}

// masqueradeAddresses returns the IPv6 VIPs on this host that Cilium would prefer to the unique local addresses beside
// them. An IPv6 address has no scope that could hide it.
func masqueradeAddresses(routes []cluster.PlannedRoute) (vips []netip.Addr) {
	addrs, _ := listed.Whole(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_V6) }) // a host without IPv6 has none
	vipsAt, hasLocal, hasGlobal := map[int][]netip.Addr{}, map[int]bool{}, map[int]bool{}
	for _, a := range addrs {
		switch addr, _ := netip.AddrFromSlice(a.IP); {
		case addr.IsPrivate():
			hasLocal[a.LinkIndex] = true
		case slices.ContainsFunc(routes, func(r cluster.PlannedRoute) bool { return slices.Contains(r.VIPs, addr) }):
			vipsAt[a.LinkIndex] = append(vipsAt[a.LinkIndex], addr)
		case addr.IsGlobalUnicast():
			hasGlobal[a.LinkIndex] = true
		}
	}
	for index, at := range vipsAt {
		if hasLocal[index] && !hasGlobal[index] {
			vips = append(vips, at...)
		}
	}
	return cluster.SortedAddrs(vips)
}
