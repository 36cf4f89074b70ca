package lab

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
)

// With Options.Racks, each gateway's node is behind a router of its own, and the lab's router is their spine.
// Routes to nodes and pods are static. Routes to VIPs come only from BGP.
//
//	n1 10.0.1.2 ── 10.0.1.1 rack1 (AS 65001) ──┐
//	n2 10.0.2.2 ── 10.0.2.1 rack2 (AS 65002) ──┼── router (AS 65000) ── partner
//	n4 10.0.4.2, without a gateway ────────────┘
const spineASN = 65000

// RackName is the host that is node j's router.
func RackName(j int) string { return fmt.Sprint("rack", j) }

// RackASN is the AS number of node j's router.
func RackASN(j int) int { return spineASN + j }

// coreAddrs returns the two ends of the link between the spine and node j's rack.
func coreAddrs(j int) (spine, rack netip.Addr) {
	spine = netip.AddrFrom4([4]byte{10, 3, byte(j), 1})
	return spine, spine.Next()
}

func (l *Lab) inRack(j int) bool {
	return l.Options.Racks && slices.Contains(l.Options.GatewayNodes, j)
}

// buildRack makes node j's router. Its Ethernet address towards the spine identifies the node to a SourceWatch.
func (l *Lab) buildRack(spine *machine, j int) error {
	r, err := l.newMachine(RackName(j), "ipv4/ip_forward=1", "ipv6/conf/all/forwarding=1", "ipv4/conf/all/rp_filter=0", "ipv4/conf/default/rp_filter=0")
	if err != nil {
		return err
	}
	u := uplink{j, 0}
	above, below := coreAddrs(j)
	return errors.Join(
		l.plugRouter(r, u), r.up(u.port(), netip.PrefixFrom(u.routerAddr(), 24)), r.route(PodCIDR(j), u.nodeAddr()),
		spine.veth(u.port(), mac(0xf4, j), 0, r, "core", mac(j, 8)),
		spine.up(u.port(), netip.PrefixFrom(above, 24)), r.up("core", netip.PrefixFrom(below, 24)),
		r.route(netip.Prefix{}, above), spine.route(PodCIDR(j), below), spine.route(netip.PrefixFrom(u.nodeAddr(), 24).Masked(), below),
	)
}

// Routers say how the racks' routers treat the nodes' BGP speakers.
type Routers struct {
	// Programs is the directory with FRR's daemons, from debian.BGP.
	Programs string
	// BFD is the interval of BFD packets, of which three may be missed; 0 is no BFD.
	BFD time.Duration
	// Password is that of the sessions with the nodes; "" is none.
	Password string
}

// StartRouters starts FRR on the spine and on each rack's router.
func (l *Lab) StartRouters(r Routers) error {
	var errs []error
	var racks []netip.Addr
	for _, j := range l.Options.GatewayNodes {
		above, below := coreAddrs(j)
		racks = append(racks, below)
		var config string
		for _, node := range []netip.Addr{l.NodeIP(j), Twin(l.NodeIP(j))} {
			if r.BFD > 0 {
				config += fmt.Sprintf(" neighbor %s bfd profile nodes\n", node)
			}
			if r.Password != "" {
				config += fmt.Sprintf(" neighbor %s password %s\n", node, r.Password)
			}
		}
		config = routerConfig(RackASN(j), below, []netip.Addr{above, l.NodeIP(j)}, config)
		if r.BFD > 0 {
			config = fmt.Sprintf("bfd\n profile nodes\n  receive-interval %[1]d\n  transmit-interval %[1]d\n!\n", r.BFD.Milliseconds()) + config
		}
		errs = append(errs, l.StartFRR(r.Programs, RackName(j), config))
	}
	return errors.Join(append(errs, l.StartFRR(r.Programs, Router, routerConfig(spineASN, routerPartner, racks, "")))...)
}

// routerConfig returns FRR's configuration for a router with one session for each neighbour and address family.
func routerConfig(asn int, id netip.Addr, neighbours []netip.Addr, more string) string {
	config := fmt.Sprintf("router bgp %d\n bgp router-id %s\n no bgp ebgp-requires-policy\n no bgp default ipv4-unicast\n bgp bestpath as-path multipath-relax\n", asn, id)
	four, six := " address-family ipv4 unicast\n", " address-family ipv6 unicast\n"
	for _, n := range neighbours {
		for _, a := range []netip.Addr{n, Twin(n)} {
			config += fmt.Sprintf(" neighbor %[1]s remote-as external\n neighbor %[1]s timers connect 1\n", a)
		}
		four, six = four+fmt.Sprintf("  neighbor %s activate\n", n), six+fmt.Sprintf("  neighbor %s activate\n", Twin(n))
	}
	return config + more + four + " exit-address-family\n" + six + " exit-address-family\n"
}

// StartFRR starts FRR on a host. The configuration is that of frr.conf: an optional section "bfd" that ends with a line
// "!", and then everything for bgpd.
func (l *Lab) StartFRR(programs, host, config string) error {
	dir := filepath.Join(l.runDir(), "frr-"+host)
	if err := errors.Join(os.RemoveAll(dir), os.MkdirAll(dir, 0o755)); err != nil {
		return err
	}
	daemons, configs := []string{"zebra", "bgpd"}, map[string]string{"bgpd": config}
	if strings.HasPrefix(config, "bfd\n") {
		daemons = []string{"zebra", "bfdd", "bgpd"}
		configs["bfdd"], configs["bgpd"], _ = strings.Cut(config, "\n!\n")
	}
	for _, name := range daemons {
		file := func(suffix string) string { return filepath.Join(dir, name+suffix) }
		if err := os.WriteFile(file(".conf"), []byte(configs[name]+"\n"), 0o644); err != nil {
			return err
		}
		line := []string{filepath.Join(programs, name), "--log", "stdout", "--log-level", "error", "--vty_port", "0", "--vty_socket", dir,
			"--config_file", file(".conf"), "--pid_file", file(".pid"), "--socket", filepath.Join(dir, "zserv")}
		if name == "bfdd" {
			line = append(line, "--bfdctl", file(".ctl"))
		}
		p, err := l.StartDaemon(host, name, line...)
		if err != nil {
			return err
		}
		for _, err := os.Stat(file(".vty")); err != nil; _, err = os.Stat(file(".vty")) {
			select {
			case <-p.Done():
				return fmt.Errorf("%s on %s has ended: see %s", name, host, p.Log)
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
	return nil
}

// StartBIRD starts BIRD on node j.
func (l *Lab) StartBIRD(programs string, j int, config string) error {
	file := filepath.Join(l.runDir(), "bird-"+NodeName(j))
	if err := os.WriteFile(file+".conf", []byte(config), 0o644); err != nil {
		return err
	}
	_, err := l.StartDaemon(NodeName(j), "bird", filepath.Join(programs, "bird"), "-f", "-c", file+".conf", "-s", file+".ctl")
	return err
}

// AskFRR runs a "show" command on one of FRR's daemons, and returns the output.
func (l *Lab) AskFRR(host, daemon, command string) (output string, err error) {
	c, err := net.Dial("unix", filepath.Join(l.runDir(), "frr-"+host, daemon+".vty"))
	if err != nil {
		return "", err
	}
	defer c.Close()
	r := bufio.NewReader(c)
	for _, line := range []string{"enable", command} {
		_, err = c.Write([]byte(line + "\x00"))
		if err == nil {
			output, err = r.ReadString(0)
		}
		if err == nil {
			_, err = r.Discard(3) // a reply ends with three zero bytes and a status
		}
		if err != nil {
			return "", fmt.Errorf("ask %s on %s: %w", daemon, host, err)
		}
	}
	return output, nil
}

// BFDIsUp returns an error unless node j's router has a working BFD session with the node in both address families.
func (l *Lab) BFDIsUp(j int) error {
	peers, err := l.AskFRR(RackName(j), "bfdd", "show bfd peers")
	if err == nil && strings.Count(peers, "Status: up") != 2 {
		err = fmt.Errorf("%s has these BFD sessions: %s", RackName(j), peers)
	}
	return err
}

// DroppedByRouters counts the packets that the spine and the racks' routers have dropped because they had no route, or
// because the packets' TTL expired. Both happen while the routers disagree about a route.
func (l *Lab) DroppedByRouters() (sum int, err error) {
	routers := []string{Router}
	for _, j := range l.Options.GatewayNodes {
		routers = append(routers, RackName(j))
	}
	for _, r := range routers {
		out, err := l.Exec(r, "nstat", "--ignore", "--noupdate", "IpInHdrErrors", "Ip6InHdrErrors", "IpExtInNoRoutes", "Ip6InNoRoutes")
		if err != nil {
			return 0, err
		}
		for line := range strings.Lines(out) {
			var name string
			var n int
			if _, err := fmt.Sscan(line, &name, &n); err == nil {
				sum += n
			}
		}
	}
	return sum, nil
}

// AdaptExample replaces the routers' IPv6 addresses in an example of the manual by those of the lab.
func AdaptExample(text string) string {
	for j := 1; j <= mostNodes; j++ {
		text = strings.ReplaceAll(text, fmt.Sprintf("2001:db8:0:%d::1", j), Twin(RouterAddr(j)).String())
	}
	return text
}

// RoutesTo returns the nodes to which the router has a route for exactly this CIDR, sorted.
func (l *Lab) RoutesTo(dst netip.Prefix) (nodes []int, err error) {
	r, err := l.machine(Router)
	if err != nil {
		return nil, err
	}
	routes, err := r.nl.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{Dst: addrNet(dst.Addr(), dst.Bits())}, netlink.RT_FILTER_DST)
	if err != nil {
		return nil, fmt.Errorf("list the router's routes to %s: %w", dst, err)
	}
	for _, route := range routes {
		for _, hop := range append(route.MultiPath, &netlink.NexthopInfo{LinkIndex: route.LinkIndex}) {
			if j, err := r.nodeBehind(hop.LinkIndex); err == nil {
				nodes = append(nodes, j)
			}
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes), nil
}
