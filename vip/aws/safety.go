package aws

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/vip"
)

// This file checks the VPC's setup around the anchor, this host's private address that AWS maps the Elastic IP (the VIP) to.
// The anchor's packets must never reach partners with another public address, and its security groups must allow partners'
// packets after a failover.

// networkInterface is an ENI, as DescribeNetworkInterfaces returns it.
type networkInterface struct {
	ID          string   `xml:"networkInterfaceId"`
	MAC         string   `xml:"macAddress"`
	Subnet      string   `xml:"subnetId"`
	VPC         string   `xml:"vpcId"`
	Description string   `xml:"description"`
	DeviceIndex string   `xml:"attachment>deviceIndex"`
	Card        string   `xml:"attachment>networkCardIndex"`
	Primary     string   `xml:"privateIpAddress"`
	Public      string   `xml:"association>publicIp"` // of the primary address
	Groups      []string `xml:"groupSet>item>groupId"`
	Addresses   []struct {
		Private string `xml:"privateIpAddress"`
		Public  string `xml:"association>publicIp"`
	} `xml:"privateIpAddressesSet>item"`
	Tags []struct {
		Key   string `xml:"key"`
		Value string `xml:"value"`
	} `xml:"tagSet>item"`
}

// The Amazon VPC CNI puts cniTag on its interfaces, and ignores an interface that has unmanagedTag.
const cniTag, unmanagedTag = "node.k8s.amazonaws.com/instance_id", "node.k8s.amazonaws.com/no_manage"

// checkAnchor returns an error if anything but the gateway uses the anchor.
func (n networkInterface) checkAnchor(v vip.VIP) error {
	anchor, public := v.Anchor.String(), ""
	if n.Primary == anchor {
		public = n.Public
	}
	for _, a := range n.Addresses {
		if a.Private == anchor {
			public = cmp.Or(a.Public, public)
		}
	}
	tags := map[string]string{}
	for _, t := range n.Tags {
		tags[t.Key] = t.Value
	}
	switch {
	case n.Primary == anchor && n.DeviceIndex == "0" && cmp.Or(n.Card, "0") == "0":
		return vip.Unsafef("the anchor %s is the instance's primary address, so all of the node's traffic would use the VIP: attach a second network interface for the anchor", anchor)
	case public != "" && public != v.Addr.String():
		return vip.Unsafef("the anchor %s has the public address %s, which partners would see: disassociate that address from %s",
			anchor, public, n.ID)
	case (tags[cniTag] != "" || strings.HasPrefix(n.Description, "aws-K8S-")) && tags[unmanagedTag] != "true":
		return vip.Unsafef("the VPC CNI manages %s, and gives its addresses to pods: put the anchor on an interface with the tag %s=true", n.ID, unmanagedTag)
	}
	return nil
}

type routeTable struct {
	ID           string `xml:"routeTableId"`
	Associations []struct {
		Subnet string `xml:"subnetId"`
		Main   bool   `xml:"main"`
	} `xml:"associationSet>item"`
	Routes []route `xml:"routeSet>item"`
}

type route struct {
	CIDR       string `xml:"destinationCidrBlock"`
	CIDR6      string `xml:"destinationIpv6CidrBlock"`
	PrefixList string `xml:"destinationPrefixListId"`
	Gateway    string `xml:"gatewayId"`
	NAT        string `xml:"natGatewayId"`
	Interface  string `xml:"networkInterfaceId"` // of a NAT instance or an appliance
	Instance   string `xml:"instanceId"`
	Transit    string `xml:"transitGatewayId"`
}

// mayLeadToPartners reports whether the route is for public IPv4 addresses. It is also true for a prefix list, which has no CIDR
// and whose contents are unknown.
func (r route) mayLeadToPartners() bool {
	cidr, err := netip.ParsePrefix(r.CIDR)
	return r.CIDR6 == "" && (err != nil || vip.IsPublic(cidr.Addr()))
}

func (r route) toInternetGateway() bool { return strings.HasPrefix(r.Gateway, "igw-") }

// checkRoutes returns an error unless the anchor's subnet is public. An internet gateway drops the packets of an anchor without
// a public address, but a NAT gateway would send them on with its own public address.
func (m *Mover) checkRoutes(ctx context.Context) error {
	var found struct {
		Items []routeTable `xml:"routeTableSet>item"`
	}
	if err := m.api.call(ctx, "DescribeRouteTables", &found, "Filter.1.Name", "vpc-id", "Filter.1.Value.1", m.eni.VPC); err != nil {
		return err
	}
	var own, main *routeTable // a subnet without a route table of its own uses the VPC's main one
	for i, t := range found.Items {
		for _, a := range t.Associations {
			if a.Subnet == m.eni.Subnet {
				own = &found.Items[i]
			} else if a.Main {
				main = &found.Items[i]
			}
		}
	}
	table := cmp.Or(own, main)
	if table == nil {
		return fmt.Errorf("%s has no route table that these credentials can see: allow ec2:DescribeRouteTables for all of %s",
			m.eni.Subnet, m.eni.VPC)
	}
	return table.check(m.eni.Subnet)
}

// check returns a vip.UnsafeError if the table lacks a default route to an internet gateway, or sends public addresses to a hop
// that hides the Elastic IP. It returns a vip.Warning for a route whose effect is unknown.
func (t routeTable) check(subnet string) (warning error) {
	name := t.ID + " of the anchor's subnet " + subnet
	for _, r := range t.Routes {
		switch hop := cmp.Or(r.Interface, r.Instance, r.Transit); {
		case !r.mayLeadToPartners(), r.toInternetGateway(), r.Gateway == "local":
		case r.NAT != "":
			return vip.Unsafef("%s sends %s to %s, whose address partners would see: put the anchor into a subnet without a route to a NAT gateway",
				name, cmp.Or(r.CIDR, r.PrefixList), r.NAT)
		case r.PrefixList != "": // usually of a company's own networks, or of an endpoint for S3
		case hop != "":
			return vip.Unsafef("%s sends %s to %s, so partners would not see the Elastic IP: send all public CIDRs to the internet gateway", name, r.CIDR, hop)
		default: // Cloud WAN, peering, a VPN, a firewall endpoint, and the targets that AWS will add
			warning = vip.Warningf("%s does not send %s to the internet gateway, so partners there may not see the Elastic IP: remove that route if it has partners", name, r.CIDR)
		}
	}
	if !slices.ContainsFunc(t.Routes, func(r route) bool { return r.CIDR == "0.0.0.0/0" && r.toInternetGateway() }) {
		return vip.Unsafef("%s does not send 0.0.0.0/0 to an internet gateway: add that route, or put the anchor into a public subnet", name)
	}
	return warning
}

// CheckFirewall returns an error if no rule of the anchor's security groups could allow a partner's packets for a connection
// that began on another gateway. Security groups are stateful, and have no state for such a connection.
func (m *Mover) CheckFirewall(ctx context.Context) error {
	var found struct {
		Rules []struct {
			Protocol    string   `xml:"ipProtocol"`
			From        int      `xml:"fromPort"`
			To          int      `xml:"toPort"`
			CIDRs       []string `xml:"ipRanges>item>cidrIp"`
			PrefixLists []string `xml:"prefixListIds>item>prefixListId"`
		} `xml:"securityGroupInfo>item>ipPermissions>item"`
	}
	var ids []string
	for i, id := range m.eni.Groups {
		ids = append(ids, fmt.Sprint("GroupId.", i+1), id)
	}
	if err := m.api.call(ctx, "DescribeSecurityGroups", &found, ids...); err != nil {
		return err
	}
	var sources []string
	for _, r := range found.Rules {
		isTCP := r.Protocol == "tcp" || r.Protocol == "6"
		if r.Protocol == "-1" || (isTCP && vip.CoversSourcePorts(r.From, r.To)) { // -1 means all protocols
			if len(r.PrefixLists) > 0 { // their contents are unknown, and may include the partners
				return nil
			}
			sources = append(sources, r.CIDRs...)
		}
	}
	groups := fmt.Sprintf("the security groups of %s (%s)", m.eni.ID, strings.Join(m.eni.Groups, ", "))
	return vip.CheckSources(m.vip.Addr, groups, sources)
}
