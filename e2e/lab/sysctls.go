package lab

import "strconv"

// nodeSysctls returns the settings of a node: forwarding, which Kubernetes and Sallyport require, and those of systemd's
// 50-default.conf, which Debian has from release 13 on. Debian 12 keeps the kernel's values: Options.RPFilter -1.
//
// A node still differs from a Debian host:
//   - Its addresses and routes are static, because no network manager runs. That hides DHCP, router advertisements,
//     and a manager that removes Sallyport's addresses and rules.
//   - Duplicate address detection is off (netns.New), because each new interface would delay a test by up to two seconds.
//     That hides tentative IPv6 addresses. Nodes of Options.BareNodes have it on all interfaces but the lab's.
//   - Settings without a namespace are the machine's: the sizes of the conntrack and neighbour tables, the default
//     qdisc, and whether br_netfilter is loaded. The lab must not change them. That hides full tables and fq_codel.
//   - TCP's congestion control is the machine's, because a namespace can choose only those that the machine allows.
//     BBR hides how much a loss slows down Debian's CUBIC.
//
// Pods inherit the machine's IPv4 settings, as they would their node's.
func (l *Lab) nodeSysctls() []string {
	return []string{
		"ipv4/ip_forward=1",
		"ipv6/conf/all/forwarding=1",
		"ipv4/conf/all/rp_filter=0", // a new namespace inherits the machine's value
		"ipv4/conf/default/rp_filter=" + strconv.Itoa(max(l.Options.RPFilter, 0)),
		"ipv4/conf/default/accept_source_route=0",
		"ipv4/conf/default/promote_secondaries=1",
		"ipv4/ping_group_range=0 2147483647",
	}
}
