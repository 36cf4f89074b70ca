package lab

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// A lab with TenantVIP, or its twin, has a further segment between the nodes and the router. Unlike a network of
// AddNetwork, it leads to the lab's own partner.
var (
	tenantSubnet = netip.MustParsePrefix("198.18.9.0/24")
	tenantRouter = host(tenantSubnet, 254)
	// TenantVIP is on that segment.
	TenantVIP = host(tenantSubnet, 19)
)

// tenantLink is the name of the segment, and of the hosts' interfaces on it.
const tenantLink = "tenant"

func isTenantVIP(vip netip.Addr) bool { return vip == TenantVIP || vip == Twin(TenantVIP) }

func tenantPort(host string) string { return host + "-" + tenantLink }

func (o Options) hasTenantNet() bool { return slices.ContainsFunc(o.VIPs, isTenantVIP) }

func (l *Lab) connectTenantNet(m *machine, name string, last int) error {
	return errors.Join(
		l.plug(tenantLink, tenantPort(name), m, tenantLink, mac(last, 0xf0)),
		m.up(tenantLink, netip.PrefixFrom(host(tenantSubnet, last), 24)),
	)
}

// routeTenantNet connects the router. A packet on the wrong segment gets a source that the partner refuses, so it counts
// as a leak.
func (l *Lab) routeTenantNet(r *machine) error {
	if !l.Options.hasTenantNet() {
		return nil
	}
	rules := ""
	for _, vip := range []netip.Addr{TenantVIP, Twin(TenantVIP)} {
		leak := fmt.Sprintf("%s daddr %s %[1]s saddr set %[3]s", familyOf(vip), inFamilyOf(vip, PartnerAddr), inFamilyOf(vip, tenantRouter))
		rules += fmt.Sprintf("iifname != %q %s saddr %s %s; iifname %[1]q %[2]s saddr != %[3]s %[4]s; ", tenantLink, familyOf(vip), vip, leak)
	}
	return errors.Join(
		l.connectTenantNet(r, Router, 254),
		r.nft(fmt.Sprintf("table inet tenant { chain forward { type filter hook forward priority 0; %s }; }\n", rules)),
	)
}
