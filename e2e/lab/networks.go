package lab

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// AddNetwork makes a tenant's network: a segment of the switch and a router, both with the name. The router has the
// subnet's address 254. It also plays a partner, which is another host at the addresses of the lab's partner. The caller
// connects the nodes.
func (l *Lab) AddNetwork(name string, subnet netip.Prefix) error {
	sw, err := l.machine(Switch)
	if err != nil {
		return err
	}
	r, err := l.newMachine(name, "ipv4/conf/all/arp_ignore=1", "ipv4/conf/all/arp_announce=2") // the partner is not on the link
	if err != nil {
		return err
	}
	number := int(subnet.Addr().As4()[2])
	server := newPartner(r.NS, nil)
	l.onClose(func() error { server.close(); return nil })
	return errors.Join(
		sw.bridge(name, mac(0xf8, number)),
		l.plug(name, name+"-router", r, "eth0", mac(0xf9, number)),
		r.up("eth0", netip.PrefixFrom(host(subnet, 254), 24)),
		r.up("lo", netip.PrefixFrom(PartnerAddr, 32), netip.PrefixFrom(PublicAddr, 32)),
		server.serve(0, outside...),
	)
}

// secondRouter is the next hop of Options.SecondRouter.
var secondRouter = netip.MustParseAddr("192.0.2.251")

// addSecondRouter gives the router a second MAC and address. A VIP's packet that arrives at the wrong one gets a source
// that the partner refuses, so it counts as a leak.
func (l *Lab) addSecondRouter() error {
	if len(l.Options.SecondRouter) == 0 {
		return nil
	}
	var rules strings.Builder
	for _, vip := range l.Options.VIPs {
		wrong := "second"
		if slices.Contains(l.Options.SecondRouter, vip) {
			wrong = "eth0"
		}
		for _, source := range []netip.Prefix{netip.PrefixFrom(vip, vip.BitLen()), l.Options.Blocks[vip]} {
			if source.IsValid() {
				fmt.Fprintf(&rules, "iifname %q %s saddr %s %[2]s daddr %[4]s %[2]s saddr set %[5]s\n", wrong, familyOf(vip), source, inFamilyOf(vip, PartnerAddr), inFamilyOf(vip, secondRouter))
			}
		}
	}
	_, err := l.Exec(Router, "sh", "-ec", fmt.Sprintf(`sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2
ip link add second link eth0 up type macvlan mode bridge
ip address add %s/24 dev second metric 2000
ip address add %s/120 dev second metric 2000 nodad
nft 'table inet second { chain forward { type filter hook forward priority 0; %s }; }'`, secondRouter, Twin(secondRouter), &rules))
	return err
}
