package gateway

import (
	"context"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// This file completes and checks the Config at startup, with facts of this host: the cloud VIPs' private addresses, an fwmark
// for each VIP's policy routing, and whether the blocks of egress IPs are safe to use.

// resolveAnchors finds the uplinks of cloud VIPs, and their anchors: the private addresses of this host that the cloud maps the
// VIPs to. Conntrack entries contain the anchors, so a change needs a restart: see watchHostAddresses.
func (c *Config) resolveAnchors(host *layer2.Host) error {
	if c.VoteOnly { // this gateway never holds a VIP
		return nil
	}
	seen, err := host.Interfaces()
	if err != nil {
		return err
	}
	c.VIPs = vip.ResolveAnchors(c.VIPs, c.NodeIP, seen)
	for i, v := range c.VIPs {
		// The mover, the helper program that calls the cloud's API, must be told an interface. If the VIP has neither an uplink
		// nor CIDRs in which to find an anchor, use the interface of the default route.
		if v.Cloud && v.Uplink == "" && v.AnchorRanges == nil {
			c.VIPs[i].DefaultUplink = true
			_, c.VIPs[i].Uplink, _ = uplink.Default(&netlink.Handle{}, inet.FamilyOf(v.Addr), "")
		}
	}
	return nil
}

// reserveMarks reserves an fwmark for each VIP on this host. It sets c.policyRoutes, which has each VIP's fwmark and routing, in
// the order of c.VIPs.
func (c *Config) reserveMarks(ctx context.Context, host *vxlan.Applier) error {
	cfg := &c.SNAT.Tunnel
	// The agent on this host may reserve fwmarks at the same time. So Reserve works in rounds. In each, it passes the existing
	// reservations to this function, and writes the missing ones of the returned plan to the kernel.
	_, err := host.Reserve(ctx, cfg.Marks, func(m tunnel.Marks) (plan tunnel.Plan, err error) {
		cfg.Marks = m
		c.policyRoutes, err = cfg.PolicyRoutes(tunnelRemotes(c.VIPs))
		return cfg.GatewayPlan(c.NodeIP, nil, c.policyRoutes...), err
	})
	if err != nil {
		return fmt.Errorf("assign fwmarks to the VIPs: %w", err)
	}
	for i, v := range c.VIPs {
		c.policyRoutes[i].Anchor = v.Anchor
	}
	return nil
}

// tunnelRemotes pairs each VIP with the address that nodes tunnel its traffic to.
func tunnelRemotes(vips []vip.VIP) []tunnel.Remote {
	tunnelRemotes := make([]tunnel.Remote, 0, len(vips))
	for _, v := range vips {
		tunnelRemotes = append(tunnelRemotes, tunnel.Remote{VIP: v.Addr, Inside: v.Inside()})
	}
	return tunnelRemotes
}

// blocks returns the block of each VIP that has one: a CIDR of further egress IPs that moves with the VIP.
func (c *Config) blocks() cluster.Blocks { return vip.Blocks(c.VIPs) }

// checkBlocks rejects a block that contains an address of this host or of its routers. It also rejects one that overlaps a subnet
// of this host in which the block's VIP is not announced.
func (c *Config) checkBlocks(host *layer2.Host) error {
	if len(c.blocks()) == 0 {
		return nil
	}
	seen, errSeen := host.Interfaces()
	routers, errRouters := host.Routers()
	errs := []error{errSeen, errRouters}
	for _, v := range c.VIPs {
		errs = append(errs, v.CheckBlock(seen, append(routers, c.NodeIP)))
	}
	return errors.Join(errs...)
}
