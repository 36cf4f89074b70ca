package agent

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// coveredNetworks returns the container networks that lie inside a route's wider destination, such as docker0's 172.17.0.0/16
// inside 0.0.0.0/0. The host DNATs connections to such a network, as for a published port. The agent must not send those to a
// gateway, which could not reach the container.
//
// This concerns hosts without Kubernetes, where an administrator describes the containers in hand-written Pod objects. If the
// plan has no such Pod, the result is empty.
func coveredNetworks(plan cluster.Plan) ([]netip.Prefix, error) {
	if !slices.ContainsFunc(plan.Pods, handWritten) {
		return nil, nil
	}
	networks, err := containerNetworks()
	return slices.DeleteFunc(networks, func(p netip.Prefix) bool { return !inWiderDestination(plan, p) }), err
}

// containerNetworks returns the subnets of the bridges whose ports are all veths. No external host is behind such a bridge.
func containerNetworks() (networks []netip.Prefix, err error) {
	links, linksErr := listwatch.RetryDump(netlink.LinkList)
	addrs, addrsErr := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err := errors.Join(linksErr, addrsErr); err != nil {
		return nil, fmt.Errorf("list the host's bridges: %w", err)
	}
	bridges := map[int]bool{}
	for _, l := range links {
		bridges[l.Attrs().Index] = l.Type() == "bridge"
	}
	for _, l := range links {
		if l.Type() != "veth" {
			delete(bridges, l.Attrs().MasterIndex)
		}
	}
	for _, a := range addrs {
		if p, err := netip.ParsePrefix(a.IPNet.String()); err == nil && bridges[a.LinkIndex] {
			networks = append(networks, p.Masked())
		}
	}
	return networks, nil
}

func inWiderDestination(plan cluster.Plan, network netip.Prefix) bool {
	covers := func(d cluster.Destination) bool { return d.CIDR.Bits() < network.Bits() && d.Contains(network.Addr()) }
	return slices.ContainsFunc(plan.Routes, func(r cluster.PlannedRoute) bool { return slices.ContainsFunc(r.Destinations, covers) })
}
