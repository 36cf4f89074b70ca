package stock

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"

	"github.com/sallyport/sallyport/e2e/lab"
)

// AdminHost is the lab's host on which kubectl and helm run.
const AdminHost = "admin"

var adminAddr = netip.MustParseAddr("192.0.2.252")

// startNetwork makes the lab's router the nodes' DHCP and DNS server. Each node has a reservation for its usual address in
// a lab. A lease lasts two minutes, dnsmasq's minimum, so that each run sees renewals.
func (c *Cluster) startNetwork(context.Context) error {
	if err := c.Lab.AddHost(AdminHost, adminAddr); err != nil {
		return err
	}
	// A Service's address leads to the router until kube-proxy has its rules. Some networks drop such packets, and others
	// reject them. This router drops IPv4 and rejects IPv6.
	if _, err := c.Lab.Exec(lab.Router, "ip", "route", "add", "blackhole", "default"); err != nil {
		return err
	}
	line := []string{
		"dnsmasq", "--keep-in-foreground", "--log-facility=-", "--conf-file=/dev/null", "--pid-file=", "--user=root",
		"--dhcp-leasefile=" + filepath.Join(c.Lab.Options.Dir, "leases"),
		"--interface=eth0", "--no-resolv", "--no-hosts", "--local=/#/", "--no-ping", "--dhcp-authoritative",
		// The nodes' names do not resolve, or the kubelet would take its address from DNS.
		"--dhcp-ignore-names",
	}
	subnet := netip.PrefixFrom(adminAddr, 24).Masked()
	reservation := "--dhcp-host=%s,%s"
	if c.Options.IPv6 {
		subnet = lab.TwinRange(subnet)
		line = append(line, "--enable-ra", fmt.Sprintf("--dhcp-range=%s,static,%d,2m", subnet.Addr(), subnet.Bits()))
		reservation = "--dhcp-host=%s,[%s]"
	} else {
		line = append(line, fmt.Sprintf("--dhcp-range=%s,static,2m", subnet.Addr()))
	}
	for _, j := range Nodes {
		line = append(line, fmt.Sprintf(reservation, lab.NodeMAC(j), c.NodeAddr(j)))
	}
	_, err := c.Lab.StartDaemon(lab.Router, "dnsmasq", line...)
	return err
}

// NodeAddr is the address that node j gets by DHCP.
func (c *Cluster) NodeAddr(j int) netip.Addr { return c.Options.Addr(lab.OutsideAddr(j)) }

// unconfigure removes the lab's addresses, routes and sysctls from node j, so that the node sets its own.
func (c *Cluster) unconfigure(j int) error {
	_, err := c.Lab.Exec(lab.NodeName(j), "sh", "-ec", `ip link set eth0 down; ip address flush dev eth0
		sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv4.conf.default.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0`)
	return err
}
