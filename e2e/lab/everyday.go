package lab

import (
	"fmt"
	"net"
	"net/netip"
)

// PartnerService is the address of a Service whose endpoint is PartnerAddr, in a lab with Options.Everyday.
var PartnerService = netip.MustParseAddr("10.96.7.5")

// EverydayPodMTU is less than the tunnel's, as it is behind an overlay network.
const EverydayPodMTU = 1400

// everydayRules are those of a node with Docker, a bridge CNI and kube-proxy in its mode iptables.
const everydayRules = `*filter
:FORWARD DROP [0:0]
-A FORWARD -i cni0 -j ACCEPT
-A FORWARD -o cni0 -s %[1]s -j ACCEPT
-A FORWARD -o cni0 -s %[4]s -j ACCEPT
-A FORWARD -o cni0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
COMMIT
*nat
-A PREROUTING -d %[2]s -j DNAT --to-destination %[3]s
COMMIT
`

// addEverydayRules gives the node the firewall and the Service of Options.Everyday, in both families.
func (m *machine) addEverydayRules(nodes netip.Prefix) error {
	for command, rules := range map[string]string{
		"iptables-nft-restore":  fmt.Sprintf(everydayRules, podNet, PartnerService, PartnerAddr, nodes),
		"ip6tables-nft-restore": fmt.Sprintf(everydayRules, TwinRange(podNet), Twin(PartnerService), Twin(PartnerAddr), TwinRange(nodes)),
	} {
		if _, err := m.Feed(rules, command, "--noflush"); err != nil {
			return err
		}
	}
	return nil
}

// setMTU sets that of an interface.
func (m *machine) setMTU(ifname string, mtu int) error {
	link, err := m.nl.LinkByName(ifname)
	if err == nil {
		err = m.nl.LinkSetMTU(link, mtu)
	}
	if err != nil {
		return fmt.Errorf("set the MTU of %s in %s: %w", ifname, m.Name, err)
	}
	return nil
}

// SpareMAC is the other Ethernet address that node j's outside interface can have.
func SpareMAC(j int) net.HardwareAddr { return mac(j, 3) }

// SetMAC gives node j's outside interface NodeMAC or SpareMAC, as a bond does that fails over.
func (l *Lab) SetMAC(j int, hw net.HardwareAddr) error {
	_, err := l.Exec(NodeName(j), "ip", "link", "set", "eth0", "address", hw.String())
	return err
}
