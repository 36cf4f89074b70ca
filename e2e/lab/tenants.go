package lab

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"
)

// Tenant is one address of the only pod of a namespace, which has a route of its own.
type Tenant struct {
	Name     string // of the namespace and the route
	Host     string // has the address besides its own, so that a tenant needs no network namespace
	Addr     netip.Addr
	EgressIP netip.Addr
}

const tenantManifests = `---
{apiVersion: v1, kind: Namespace, metadata: {name: %[1]s, labels: {tenant: %[1]s}}}
---
{apiVersion: v1, kind: Pod, metadata: {namespace: %[1]s, name: app}, spec: {nodeName: %[2]s}, status: {podIPs: [%[3]s]}}
---
{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %[1]s},
 spec: {vips: [%[4]s], namespaceSelector: {matchLabels: {tenant: %[1]s}}, podSelector: {}, destinations: [%[5]s]}}
`

// AddTenants spreads up to 1,024 tenants over the nodes. The lab must have at most one VIP of each family. Tenant i has
// address i of each VIP's block, or else the VIP.
func (l *Lab) AddTenants(count int, nodes ...int) (all []Tenant, err error) {
	for _, j := range nodes {
		err = errors.Join(err, l.hostTenants(j))
	}
	var text strings.Builder
	for i := range count {
		j := nodes[i%len(nodes)]
		t := Tenant{Name: fmt.Sprint("tenant-", i), Host: tenantHost(j)}
		var ips, vips, destinations strings.Builder
		for _, vip := range l.Options.VIPs {
			t.Addr = inFamilyOf(vip, Nth(tenantNet(j), i))
			if t.EgressIP = vip; l.Options.Blocks[vip].IsValid() {
				t.EgressIP = Nth(l.Options.Blocks[vip], i)
			}
			fmt.Fprintf(&ips, "{ip: %q},", t.Addr)
			fmt.Fprintf(&vips, "%q,", t.EgressIP)
			fmt.Fprintf(&destinations, "{cidr: %q},", netip.PrefixFrom(inFamilyOf(vip, PartnerAddr), vip.BitLen()))
			all = append(all, t)
		}
		fmt.Fprintf(&text, tenantManifests, t.Name, NodeName(j), &ips, &vips, &destinations)
	}
	return all, errors.Join(err, l.Manifests.WriteText("tenants.yaml", text.String()))
}

// Nth returns address n of a CIDR, from 0.
func Nth(p netip.Prefix, n int) netip.Addr {
	b := p.Addr().As16()
	binary.BigEndian.PutUint32(b[12:], binary.BigEndian.Uint32(b[12:])+uint32(n))
	return netip.AddrFrom16(b).Unmap()
}

func tenantHost(j int) string      { return fmt.Sprint("tenants-", j) }
func tenantNet(j int) netip.Prefix { return netip.PrefixFrom(Nth(podNet, (32+j)<<10), 22) }

func (l *Lab) hostTenants(j int) error {
	if _, err := l.Pod(tenantHost(j)); err == nil {
		return nil
	}
	pod, err := l.AddPod(PodSpec{Name: tenantHost(j), Node: j})
	if err != nil {
		return err
	}
	// One namespace stands in for a thousand pods, so it binds to addresses that it lacks. That hides their neighbour entries.
	_, err = l.Exec(pod.Name, "sh", "-ec",
		fmt.Sprintf("ip route add local %s dev lo; ip route add local %s dev lo; echo 1 >/proc/sys/net/ipv6/ip_nonlocal_bind", tenantNet(j), TwinRange(tenantNet(j))))
	return errors.Join(err, l.Route(NodeName(j), tenantNet(j), pod.Addr))
}

// DialAs opens a tenant's connection to the partner's TCPPort, and returns the source that the partner sees.
func (l *Lab) DialAs(t Tenant, timeout time.Duration) (*net.TCPConn, netip.Addr, error) {
	c, err := l.dial(t.Host, netip.AddrPortFrom(t.Addr, 0), netip.AddrPortFrom(inFamilyOf(t.Addr, PartnerAddr), TCPPort), timeout)
	if err != nil {
		return nil, netip.Addr{}, err
	}
	_ = c.SetKeepAlive(false) // an idle tenant sends nothing
	_ = c.SetReadDeadline(time.Now().Add(timeout))
	seen, err := readSource(bufio.NewReader(c))
	if err != nil {
		return nil, netip.Addr{}, errors.Join(err, c.Close())
	}
	return c, seen.Addr(), nil
}
