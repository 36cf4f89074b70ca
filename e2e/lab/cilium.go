package lab

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab/cilium"
)

// CiliumMode is a setup of the stand-in for Cilium, which then replaces the lab's bridge CNI.
type CiliumMode string

// The modes. All have the cluster ID 5.
const (
	CiliumDefault CiliumMode = "default" // VXLAN, and masquerading by iptables
	CiliumLegacy  CiliumMode = "legacy"  // VXLAN and BPF masquerading, with bpf.hostLegacyRouting
	CiliumTunnel  CiliumMode = "tunnel"  // VXLAN, BPF masquerading and BPF host routing
	CiliumNative  CiliumMode = "native"  // native routing, BPF masquerading and BPF host routing
	// CiliumNetkit is CiliumNative with netkit devices instead of veths. It needs Linux 6.7 with CONFIG_NETKIT.
	CiliumNetkit CiliumMode = "netkit"
)

// CiliumModes are the modes that need no optional kernel feature.
var CiliumModes = []CiliumMode{CiliumTunnel, CiliumDefault, CiliumLegacy, CiliumNative}

// HostRouting reports whether pods' packets bypass the node's network stack.
func (m CiliumMode) HostRouting() bool {
	return m == CiliumTunnel || m == CiliumNative || m == CiliumNetkit
}

func (m CiliumMode) overlay() bool { return m != CiliumNative && m != CiliumNetkit }

// ciliumMode returns the option, or else the mode of the variable LAB_CILIUM.
func (o Options) ciliumMode() CiliumMode {
	if o.BareNodes {
		return ""
	}
	return cmp.Or(o.Cilium, CiliumMode(os.Getenv("LAB_CILIUM")))
}

func (m CiliumMode) validate() error {
	if m != "" && m != CiliumNetkit && !slices.Contains(CiliumModes, m) {
		return fmt.Errorf("mode %q of the stand-in for Cilium: give one of %q, or %q", m, CiliumModes, CiliumNetkit)
	}
	return nil
}

// ciliumEnv returns the settings of platforms/cilium.yaml as variables, which Options.Env and flags can override.
func (l *Lab) ciliumEnv(j int) []string {
	if l.Options.Cilium == "" {
		return nil
	}
	return []string{"SALLYPORT_MARK_MASK=0xf1f", "SALLYPORT_RULE_PRIORITY=105", "SALLYPORT_TUNNEL_DEVICE=" + l.TunnelDevice(), "SALLYPORT_BPF_DIR=" + l.BPFDir(j)}
}

// TunnelDevice is the name of the programs' tunnel device.
func (l *Lab) TunnelDevice() string {
	if l.Options.Cilium != "" {
		return "cnisally0"
	}
	return "sally0"
}

// BPFDir is node j's BPF file system in a lab with Options.Cilium.
func (l *Lab) BPFDir(j int) string { return filepath.Join(l.Options.Dir, "bpf", NodeName(j)) }

// removeBPF unpins everything in the BPF file systems of a lab, which other labs' processes may still have mounted.
func removeBPF(dir string) {
	mounts, _ := filepath.Glob(filepath.Join(dir, "bpf", "*")) // the pattern is valid
	for _, m := range mounts {
		unmountBPF(m)
	}
}

// unmountBPF has no error: a directory that stays fails the removal or the mount that follows.
func unmountBPF(dir string) {
	_ = os.RemoveAll(dir)
	_ = unix.Unmount(dir, unix.MNT_DETACH)
}

// Cilium runs do with node j's stand-in, in the node's network namespace.
func (l *Lab) Cilium(j int, do func(cilium.Node) error) error {
	m, err := l.machine(NodeName(j))
	if err != nil {
		return err
	}
	o := l.Options
	node := cilium.Node{
		Dir: filepath.Join(l.BPFDir(j), "cilium"), Number: j, Ends: make([]netip.Addr, o.Nodes+1),
		HostRouting: o.Cilium.HostRouting(), Masquerade: o.Cilium != CiliumDefault && o.Masquerade != NoMasquerade,
	}
	for k := 1; k <= o.Nodes; k++ {
		node.Ends[k] = l.NodeIP(k)
	}
	return m.Do(func() error { return do(node) })
}

// ciliumDevices are the devices, routes and ip rules of a node, for ip -batch. The arguments are the node's address
// among its pods, its length, and the pods' range.
const ciliumDevices = `addr add %[1]s/%[2]d dev cilium_host
route add %[3]s dev cilium_host src %[1]s
rule add pref 9 fwmark 0x200/0xf00 lookup 2004
route add local default dev lo table 2004
rule add pref 100 lookup local
rule del pref 0
`

// ciliumRules are Cilium's iptables rules for its proxy, for forwarding and for marking the node's own packets. The
// argument is the policy of FORWARD.
const ciliumRules = `*raw
-A PREROUTING -m mark --mark 0x200/0xf00 -j CT --notrack
COMMIT
*mangle
-A PREROUTING -m socket --transparent -m mark ! --mark 0xe00/0xf00 -m mark ! --mark 0x800/0xf00 -j MARK --set-mark 0x200
-A PREROUTING -p tcp -m mark --mark 0x12340200 -j TPROXY --on-port 4660 --tproxy-mark 0x200
COMMIT
*filter
:FORWARD %s [0:0]
-A FORWARD -o cilium_host -j ACCEPT
-A FORWARD -i cilium_host -j ACCEPT
-A FORWARD -i lxc+ -j ACCEPT
-A OUTPUT -m mark ! --mark 0x400/0xf00 -m mark ! --mark 0xa00/0xe00 -m mark ! --mark 0xf00/0xf00 -j MARK --set-xmark 0xc00/0xf00
COMMIT
`

// buildCilium gives a node that has just booted its network for pods.
func (l *Lab) buildCilium(n *machine, j int) error {
	o, dir := l.Options, l.BPFDir(j)
	unmountBPF(dir)
	if err := errors.Join(os.MkdirAll(dir, 0o700), unix.Mount("bpf", dir, "bpf", 0, "")); err != nil {
		return fmt.Errorf("mount a BPF file system for %s: %w", NodeName(j), err)
	}
	var errs []error
	feed := func(input string, command ...string) {
		_, err := n.Feed(input, command[0], command[1:]...)
		errs = append(errs, err)
	}
	links := "link add cilium_host type veth peer name cilium_net\nlink set cilium_net arp off up\nlink set cilium_host arp off up\n"
	if o.Cilium.overlay() {
		links += "link add cilium_vxlan up type vxlan external dstport 8472\n"
	}
	feed(links, "ip", "-batch", "-")
	if o.Cilium.overlay() { // Cilium turns rp_filter off on its own devices
		errs = append(errs, n.Sysctls("ipv4/conf/cilium_vxlan/rp_filter=0"))
	}
	own, policy, podMTU, overlayMTU := host(PodCIDR(j), 1), "ACCEPT", 1500, 1450
	if o.Everyday {
		policy, podMTU, overlayMTU = "DROP", EverydayPodMTU, EverydayPodMTU
	}
	errs = append(errs, n.setMTU(cilium.Host, podMTU))
	four, six := fmt.Sprintf(ciliumDevices, own, 32, PodCIDR(j)), fmt.Sprintf(ciliumDevices, Twin(own), 128, TwinRange(PodCIDR(j)))
	for k := 1; k <= o.Nodes; k++ {
		switch {
		case k == j:
		case o.Cilium.overlay():
			four += fmt.Sprintf("route add %s dev cilium_host src %s mtu %d\n", PodCIDR(k), own, overlayMTU)
			six += fmt.Sprintf("route add %s dev cilium_host src %s mtu %d\n", TwinRange(PodCIDR(k)), Twin(own), overlayMTU)
		case !o.Routed:
			errs = append(errs, n.route(PodCIDR(k), l.NodeIP(k)))
		}
	}
	feed(four, "ip", "-4", "-batch", "-")
	feed(strings.Replace(six, "dev cilium_host", "dev cilium_host nodad", 1), "ip", "-6", "-batch", "-")
	feed(fmt.Sprintf(ciliumRules, policy), "iptables-nft-restore", "--noflush")
	feed(fmt.Sprintf(ciliumRules, policy), "ip6tables-nft-restore", "--noflush")
	if o.Cilium == CiliumDefault && !o.MasqueradeLate {
		errs = append(errs, l.Masquerade(j))
	}
	return errors.Join(append(errs, l.Cilium(j, func(c cilium.Node) error {
		err := c.Start(netip.Addr{})
		if err == nil && o.Everyday {
			whole := func(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 0) }
			err = errors.Join(c.AddService(0, whole(PartnerService), whole(PartnerAddr)), c.AddService(0, whole(Twin(PartnerService)), whole(Twin(PartnerAddr))))
		}
		return err
	}))...)
}

// wireCiliumPod connects a pod by a device of its own. The pod sends everything to its node.
func (l *Lab) wireCiliumPod(node, m *machine, pod *Pod) error {
	port, octet, gateway := podPort(pod.Addr), int(pod.Addr.As4()[3]), host(PodCIDR(pod.Node), 1)
	portMAC, podMAC := mac(pod.Node, 0x100|octet), mac(pod.Node, 0x200|octet)
	if l.Options.Cilium == CiliumNetkit {
		if err := node.netkit(port, m); err != nil {
			return err
		}
		portMAC, podMAC = make(net.HardwareAddr, 6), make(net.HardwareAddr, 6)
	} else if err := node.veth(port, portMAC, 0, m, "eth0", podMAC); err != nil {
		return err
	}
	errs := []error{node.Sysctls("ipv4/conf/" + port + "/rp_filter=0"), m.up("eth0", netip.PrefixFrom(pod.Addr, 32))}
	if l.Options.Everyday {
		errs = append(errs, node.setMTU(port, EverydayPodMTU), m.setMTU("eth0", EverydayPodMTU))
	}
	eth0, err := m.nl.LinkByName("eth0")
	if err != nil {
		return err
	}
	for _, a := range []netip.Addr{gateway, Twin(gateway)} {
		errs = append(errs,
			m.nl.RouteAdd(&netlink.Route{LinkIndex: eth0.Attrs().Index, Dst: addrNet(a, a.BitLen()), Scope: netlink.SCOPE_LINK}),
			m.nl.NeighSet(&netlink.Neigh{LinkIndex: eth0.Attrs().Index, State: netlink.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: portMAC}))
	}
	return errors.Join(append(errs,
		l.Cilium(pod.Node, func(c cilium.Node) error { return c.AddPod(port, podMAC, pod.Addr, Twin(pod.Addr)) }),
		m.route(netip.Prefix{}, gateway))...)
}

// netkit joins a node and a pod's eth0 by a netkit pair without Ethernet addresses.
func (m *machine) netkit(name string, pod *machine) error {
	attrs, peer := netlink.NewLinkAttrs(), netlink.NewLinkAttrs()
	attrs.Name, attrs.Flags = name, net.FlagUp
	peer.Name, peer.Namespace = "eth0", netlink.NsFd(pod.FD())
	pair := &netlink.Netkit{
		LinkAttrs: attrs, Mode: netlink.NETKIT_MODE_L3, Policy: netlink.NETKIT_POLICY_FORWARD, PeerPolicy: netlink.NETKIT_POLICY_BLACKHOLE,
		Scrub: netlink.NETKIT_SCRUB_DEFAULT, PeerScrub: netlink.NETKIT_SCRUB_DEFAULT,
	}
	pair.SetPeerAttrs(&peer)
	if err := m.nl.LinkAdd(pair); err != nil {
		return fmt.Errorf("add netkit %s in %s: %w", name, m.Name, err)
	}
	return nil
}
