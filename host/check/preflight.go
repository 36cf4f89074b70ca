//go:build linux

package check

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/portowner"
	"github.com/sallyport/sallyport/internal/sysctl"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/relay"
)

// arpTimeout is how long Preflight waits for another host to answer for a VIP.
const arpTimeout = time.Second

// Port is a port that an agent or a gateway will listen on.
type Port struct {
	Network string // "tcp" or "udp"
	Addr    string // as for net.Listen
	Flag    string // the command-line flag that sets the port
}

// Planned is the configuration that this host is to get.
// Preflight checks the host against it.
type Planned struct {
	Tunnel tunnel.Config
	VIPs   []vip.VIP // none if the host is to run only an agent
	Zone   uint16    // the gateway's conntrack zone, or 0
	Ports  []Port
}

// Preflight checks whether Sallyport would work on this host, before it is installed. It changes no setting, and sends
// only ARP or NDP probes for the VIPs. An error means that the host could not be examined.
func Preflight(ctx context.Context, plan Planned, log *slog.Logger) (doctor.Report, error) {
	filter, err := nft.New(log)
	if err != nil {
		return doctor.Report{}, err
	}
	tunnels, err := vxlan.New(plan.Tunnel, log)
	if err != nil {
		return doctor.Report{}, err
	}
	defer tunnels.Close()
	hasVXLAN, err := tunnels.Supported(ctx)
	if err != nil {
		return doctor.Report{}, fmt.Errorf("%w: run --preflight as root, or with the capabilities NET_ADMIN and NET_RAW", err)
	}
	p := preflight{agent: doctor.Host{Program: "agent", Live: true}}
	p.agent.Node, _ = os.Hostname()
	missing, err := filter.Missing(ctx) // before readKernel, because it loads the modules that have the sysctls
	if err != nil {
		return doctor.Report{}, err
	}
	conflicts := NewConflicts(plan.Tunnel.Marks, plan.Zone, tunnels, log)
	conflicts.scan(ctx)
	p.agent.Problems, p.agent.Kernel = conflicts.Problems(), readKernel()
	p.agent.Kernel.Missing = missing
	if !hasVXLAN {
		p.fail(cluster.PreflightKernel.On(cluster.Object{Name: "Linux " + p.agent.Kernel.Release},
			"has no VXLAN driver").
			WithFix("install the module vxlan, or build the kernel with CONFIG_VXLAN"))
	}
	p.checkPorts(plan.Ports)
	p.checkForwarding(plan.VIPs)
	if err := p.checkVIPs(ctx, plan.VIPs); err != nil {
		return doctor.Report{}, err
	}
	return p.report(plan.VIPs), ctx.Err()
}

// preflight collects the input of the doctor's usual checks, and the findings of the checks in this file.
type preflight struct {
	agent    doctor.Host // the facts that an agent on this host would report
	findings []doctor.Finding
}

func (p *preflight) fail(problem cluster.Problem) {
	p.findings = append(p.findings, doctor.Located{Problem: problem, Where: p.agent.Node}.Finding())
}

// report runs the doctor's usual checks on a made-up agent and, if there are VIPs, a made-up gateway on this host.
func (p *preflight) report(vips []vip.VIP) doctor.Report {
	hosts := []doctor.Host{p.agent}
	// The agent's checks take the address families from its VIPs, so 0.0.0.0 stands in if there is none. The gateway gets no
	// VIPs, because the doctor would report that nobody holds them.
	hosts[0].VIPs = []doctor.VIP{{Addr: netip.IPv4Unspecified()}}
	if len(vips) > 0 {
		gateway := p.agent
		gateway.Program, gateway.Kernel.CPULimit = "gateway", 0 // the CPU limit is this command's, not the gateway's
		hosts, hosts[0].VIPs = append(hosts, gateway), nil
		for _, v := range vips {
			hosts[0].VIPs = append(hosts[0].VIPs, doctor.VIP{Addr: v.Addr})
		}
	}
	r := doctor.Examine(hosts, nil)
	r.Findings, r.Hosts = append(p.findings, r.Findings...), 1 // agent and gateway are one host
	if r.Findings == nil {
		r.Findings = []doctor.Finding{}
	}
	return r
}

func (p *preflight) checkPorts(ports []Port) {
	flags := map[string]string{} // by network and port number
	for _, port := range ports {
		if _, number, err := net.SplitHostPort(port.Addr); err == nil && number != "0" {
			name := strings.ToUpper(port.Network) + " port " + number
			if other, used := flags[name]; used && other != port.Flag {
				p.fail(cluster.PreflightPort.On(cluster.Object{Name: port.Flag},
					name+" is also that of "+other).
					WithFix("choose different ports"))
			}
			flags[name] = port.Flag
		}
		var socket io.Closer
		var err error
		if port.Network == "udp" {
			socket, err = net.ListenPacket(port.Network, port.Addr)
		} else {
			socket, err = net.Listen(port.Network, port.Addr)
		}
		if err == nil {
			socket.Close()
			continue
		}
		if _, number, split := net.SplitHostPort(port.Addr); split == nil {
			n, _ := net.LookupPort(port.Network, number)
			err = portowner.PortTaken(err, port.Network, uint16(n))
		}
		p.fail(cluster.PreflightPort.On(cluster.Object{Name: port.Flag}, err.Error()).
			WithFix("free the port, or choose another; if Sallyport already runs here, use doctor without --preflight"))
	}
}

func (p *preflight) checkForwarding(vips []vip.VIP) {
	has := func(family inet.Family) bool {
		return slices.ContainsFunc(vips, func(v vip.VIP) bool { return family.Has(v.Addr) })
	}
	for _, s := range []struct {
		sysctl string
		needed bool
	}{{"net.ipv4.ip_forward", has(inet.IPv4) || len(vips) == 0}, {"net.ipv6.conf.all.forwarding", has(inet.IPv6)}} {
		if on, err := sysctl.Int(strings.ReplaceAll(s.sysctl, ".", "/")); s.needed && err == nil && on == 0 {
			p.fail(cluster.PreflightForwarding.Advise(cluster.KindSysctl.Named(s.sysctl),
				"is 0, so this host forwards nothing for its pods"))
		}
	}
}

func (p *preflight) checkVIPs(ctx context.Context, vips []vip.VIP) error {
	if len(vips) == 0 {
		return nil
	}
	h, err := layer2.Open()
	if err != nil {
		return err
	}
	defer h.Close()
	interfaces, errInterfaces := h.Interfaces()
	routers, errRouters := h.Routers()
	if err := errors.Join(errInterfaces, errRouters); err != nil {
		return err
	}
	// LeftBehind reports the VIPs that other software, such as keepalived, has put on this host.
	p.agent.Problems = append(p.agent.Problems, LeftBehind(h, vip.Addrs(vips))...)
	// ResolveAnchors concerns only cloud VIPs: it finds the private address of this host that the cloud maps each to.
	for _, given := range vip.ResolveAnchors(vips, netip.Addr{}, interfaces) {
		object := cluster.KindVIP.Named(given.Addr.String())
		v, err := vip.Resolve(given, interfaces)
		if err = errors.Join(err, h.CheckFamily(given), given.CheckBlock(interfaces, routers)); err != nil {
			p.fail(cluster.PreflightInterface.On(object, err.Error()))
			continue
		}
		if i := slices.IndexFunc(v.Addrs(), func(a netip.Addr) bool { return slices.Contains(routers, a) }); i >= 0 {
			p.fail(cluster.PreflightVIPInUse.Advise(object, v.Addrs()[i].String()+" is this host's router"))
			continue
		}
		if v.Routed {
			p.checkRouted(v)
		} else if err := p.checkSegment(ctx, h, v); err != nil {
			return err
		}
	}
	return nil
}

// checkRouted checks that the host can forward a routed (BGP or cloud) VIP's packets to its holder. No probe can tell whether
// such an address is free.
func (p *preflight) checkRouted(v vip.VIP) {
	object := cluster.KindVIP.Named(v.Addr.String())
	if _, _, found := uplink.Default(&netlink.Handle{}, inet.FamilyOf(v.Addr), v.Uplink); !found {
		p.fail(cluster.PreflightInterface.On(object, "this host has no uplink for it").
			WithFix("give the host a default route, or name the uplink as in " + v.Addr.String() + "@eth0,routed"))
	}
	if err := relay.Probe(v); err != nil {
		p.fail(cluster.PreflightKernel.On(object, err.Error()).
			WithFix("use a kernel that has these options"))
	}
}

// checkSegment checks the interfaces of a layer 2 VIP, and that no other host answers ARP or NDP for it.
func (p *preflight) checkSegment(ctx context.Context, h *layer2.Host, v vip.VIP) error {
	interfaceAddrs, err := h.InterfaceAddrs(v)
	if err != nil {
		return err
	}
	for i, interfaceAddr := range interfaceAddrs {
		link, err := net.InterfaceByIndex(interfaceAddr.Index)
		if err != nil {
			return fmt.Errorf("read interface %s: %w", interfaceAddr.Interface, err)
		}
		object := cluster.KindInterface.Named(interfaceAddr.Interface)
		if link.Flags&net.FlagRunning == 0 {
			p.fail(cluster.PreflightInterface.On(object, "is down, or has no carrier").
				WithFix("bring it up"))
			return nil
		}
		// Nodes send tunnel packets to the first address: the VIP's via= address, or else the VIP. That interface needs IPv6's
		// minimum MTU, and with IPv6 also room for the tunnel's headers.
		needed := 1280
		if interfaceAddr.Addr.Is6() {
			needed += tunnel.OverheadIPv6
		}
		if i == 0 && link.MTU < needed {
			p.fail(cluster.PreflightInterface.On(object,
				fmt.Sprintf("has an MTU of %d, too small for the tunnel", link.MTU)).
				WithFix(fmt.Sprintf("raise it to %d or more", needed)))
		}
	}
	setting, err := h.ARPBlockingSysctl(v)
	if err != nil {
		return err
	}
	// setting is "NAME is VALUE" for a sysctl that keeps this host from answering ARP for the VIP, or "".
	if name, value, muted := strings.Cut(setting, " "); muted {
		p.agent.Problems = append(p.agent.Problems, doctor.ARPIgnored(name, value, v.Addr))
	}
	other, taken, err := h.Probe(ctx, v, arpTimeout)
	if taken {
		p.fail(cluster.PreflightVIPInUse.On(cluster.KindVIP.Named(v.Addr.String()),
			fmt.Sprintf("is in use: %s answers for %s on %s", other.MAC, other.Addr, other.Interface)).
			WithFix(cluster.PreflightVIPInUse.Fix + "; if you are adding a gateway, this may be the VIP's holder"))
	}
	return err
}
