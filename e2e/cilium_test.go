package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/agent/gate"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
	nf "github.com/sallyport/sallyport/netfilter"
	"github.com/sallyport/sallyport/steer"
)

// ciliumServices has node j's stand-in translate Services, which Cilium does in BPF even beside kube-proxy.
func (w *world) ciliumServices(j int, services []service) {
	w.t.Helper()
	for _, s := range services {
		w.must(w.Cilium(j, func(c cilium.Node) error {
			return c.AddService(nf.ProtocolNumbers[s.protocol], netip.AddrPortFrom(s.addr, uint16(s.port)), netip.MustParseAddrPort(s.endpoint))
		}))
	}
}

// dnsPod serves the zone from a new pod of node j, and returns its address.
func (w *world) dnsPod(z *lab.Zone, j int) netip.AddrPort {
	w.t.Helper()
	pod, err := w.AddPod(lab.PodSpec{Name: "coredns", Node: j, Addr: netip.AddrFrom4([4]byte{10, 244, byte(j), 53}), Labels: map[string]string{"k8s-app": "kube-dns"}})
	w.must(err)
	at := netip.AddrPortFrom(pod.Addr, 53)
	w.must(z.Serve(w.Lab, pod.Name, at))
	return at
}

// restartCilium has node j's stand-in choose its devices and addresses again. The VIP is a public address for it.
func (w *world) restartCilium(j int) {
	w.t.Helper()
	w.must(w.Cilium(j, func(c cilium.Node) error { return c.Start(theVIP) }))
}

func (w *world) ciliumPolicy(j int, pod string, peer netip.Addr, p cilium.Policy) {
	w.t.Helper()
	addr := w.addrOf(pod)
	w.must(w.Cilium(j, func(c cilium.Node) error { return c.SetPolicy(addr, peer, p) }))
}

// ciliumModes returns the mode of LAB_CILIUM, or else the variants.
func ciliumModes(variants []lab.CiliumMode) []lab.CiliumMode {
	if mode := os.Getenv("LAB_CILIUM"); mode != "" {
		return []lab.CiliumMode{lab.CiliumMode(mode)}
	}
	return variants
}

// highPortDNS is a second Service of the cluster's DNS, whose target port is not 53.
var highPortDNS = netip.MustParseAddr("10.96.0.11")

// highPortOutside is such a Service with a backend outside the cluster.
var highPortOutside = netip.MustParseAddr("10.96.0.12")

// wideRanges gives agents the pods' ranges of the whole cluster, as the chart does. They also cover nodes and VIPs.
var wideRanges = []string{"--pod-cidr", "10.244.0.0/16,192.0.2.0/24," + lab.TwinRange(netip.MustParsePrefix("10.244.0.0/16")).String()}

// besideCilium is a lab behind the stand-in for Cilium. n1 has the gateway, and n2 the cluster's DNS.
type besideCilium struct {
	*world
	zone    *lab.Zone
	learned byte // names so far
}

func newBesideCilium(t *testing.T, mode lab.CiliumMode) *besideCilium {
	w := prepareFor(t, lab.Options{
		Cilium: mode, Nodes: 2, GatewayNodes: []int{1}, Everyday: true, Env: []string{"SALLYPORT_NAMES_SERVER=10.244.2.53"},
		AgentArgs: wideRanges,
	}, families)
	c := &besideCilium{world: w, zone: lab.NewZone()}
	t.Cleanup(c.zone.Close)
	at := w.dnsPod(c.zone, 2)
	high := netip.AddrPortFrom(at.Addr(), 5353)
	outside := netip.AddrPortFrom(lab.PublicAddr, 5353)
	w.must(errors.Join(c.zone.Serve(w.Lab, "coredns", high), c.zone.Serve(w.Lab, lab.PartnerHost, outside)))
	for j := 1; j <= 2; j++ {
		w.ciliumServices(j, []service{{"udp", clusterDNS, 53, at.String()}, {"tcp", clusterDNS, 53, at.String()}, {"udp", highPortDNS, 53, high.String()}})
		w.ciliumServices(j, []service{{"udp", highPortOutside, 53, outside.String()}, {"tcp", highPortOutside, 53, outside.String()}})
		_, err := w.Serve(unselected(j))
		w.must(err)
	}
	for _, f := range families {
		w.must(c.zone.Serve(w.Lab, lab.PartnerHost, netip.AddrPortFrom(f.public, 53)))
	}
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`
vips: [%s, "%s"]
namespaceSelector: {}
destinations: [{cidr: %s/32}, {cidr: "%s/128"}, {host: "*.pay.example"}]
callbacks: [{from: [%[3]s/32, "%[4]s/128", %[5]s/32], ports: [{port: 443}]}]`, theVIP, theVIP6, partner, partner6, w.addrOf(selected(2)))))
	w.begin()
	w.moving()
	for j := 1; j <= 2; j++ {
		w.seenEventually(selected(j), partner, theVIP)
		w.restartCilium(j) // now that the VIP and the tunnel are there
	}
	return c
}

// The main guarantees hold beside Cilium, in each of its modes.
func TestBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(1, lab.CiliumModes)) {
		t.Run(string(mode), func(t *testing.T) {
			c := newBesideCilium(t, mode)
			c.steers()
			c.inspectsDNS()
			c.takesCallbacks(true)
			c.keepsPolicies()
			c.guardsTheTunnel()
			c.outlivesRestarts()
			c.noLeak()
			for role, j := range map[lab.Role]int{lab.Agent: 2, lab.Gateway: 1} {
				if problems := fmt.Sprint(c.status(role, j).Problems); strings.Contains(problems, "--mark-mask") || strings.Contains(problems, "Cilium: ") {
					t.Errorf("problems of the %s: %s", role, problems)
				}
			}
		})
	}
}

func (c *besideCilium) steers() {
	for _, f := range families {
		for j := 1; j <= 2; j++ {
			c.seenEventually(selected(j), f.partner, f.vip)
			c.sees(selected(j), f.public, f.node(j))
			c.sees(unselected(j), f.public, f.node(j))
			c.pings(selected(j), f.partner, "-s", "3000")
		}
	}
	c.sees(selected(2), lab.PartnerService, theVIP)
	c.sees("n2", lab.PublicAddr, c.NodeIP(2))
	c.young("young", 2)
	c.blocks("young", steer.Unknown)
}

// blocks waits until node 2 has dropped a connection of the pod to the partner.
func (c *besideCilium) blocks(pod, reason string) {
	c.t.Helper()
	before := c.dropped(lab.Agent, 2)[reason].Packets
	c.await(func() error {
		_, _ = c.SeenAs(pod, partner, 50*time.Millisecond)
		if c.noLeak(); c.t.Failed() {
			c.t.FailNow()
		}
		if c.dropped(lab.Agent, 2)[reason].Packets == before {
			return errors.New("nothing is counted as " + reason)
		}
		return nil
	})
}

// inspectsDNS asks for new names of a wildcard: from the DNS pod's node, from another, and at a server outside.
func (c *besideCilium) inspectsDNS() {
	at := func(a netip.Addr) netip.AddrPort { return netip.AddrPortFrom(a, 53) }
	// With socket load balancing, a query goes straight to a Service's backend. Its UDP response shows that it is one.
	backend, outside := netip.AddrPortFrom(c.addrOf("coredns"), 5353), netip.AddrPortFrom(lab.PublicAddr, 5353)
	for _, q := range []query{
		{2, "udp", at(clusterDNS)}, {1, "udp", at(clusterDNS)}, {2, "tcp", at(clusterDNS)}, {2, "udp", at(highPortDNS)}, {1, "udp", at(highPortDNS)},
		{2, "udp", at(lab.PublicAddr)}, {2, "tcp", at(lab.Twin(lab.PublicAddr))}, {2, "udp", at(highPortOutside)}, {2, "tcp", at(highPortOutside)},
		{2, "udp", backend}, {1, "udp", backend}, {2, "tcp", backend}, {1, "tcp", backend}, {2, "udp", outside}, {2, "tcp", outside},
	} {
		c.learns(q)
	}
}

// query is how the selected pod of a node asks a DNS server.
type query struct {
	node    int
	network string
	server  netip.AddrPort
}

func (q query) String() string {
	return fmt.Sprintf("from n%d by %s to %s", q.node, q.network, q.server)
}

// learns asks for a new name of the wildcard, and connects to its address.
func (c *besideCilium) learns(q query) {
	c.t.Helper()
	c.learned++
	name, addr := fmt.Sprintf("eu%d.pay.example", c.learned), netip.AddrFrom4([4]byte{203, 0, 113, 20 + c.learned})
	c.sh(lab.PartnerHost, "ip addr add %s/32 dev eth0", addr)
	c.zone.Set(name, addr.String())
	c.await(func() error {
		if got := c.resolverTo(selected(q.node), q.network, q.server).lossy().addresses(name); got != addr.String() {
			return fmt.Errorf("%s: %s is %q", q, name, got)
		}
		return nil
	})
	if as, err := c.connect(selected(q.node), addr, noLimit); err != nil || as != theVIP.String() {
		c.t.Errorf("%s: the partner sees %s: %v", q, as, err)
	}
}

// leavesLookalikesAlone sends a DNS query in the middle of a TCP connection that is not DNS.
func (c *besideCilium) leavesLookalikesAlone() {
	at := netip.AddrPortFrom(lab.PublicAddr, 9000)
	var server net.Listener
	c.in(lab.PartnerHost, func() (err error) {
		server, err = net.Listen("tcp", at.String())
		return err
	})
	defer server.Close()
	client, err := c.Dial(selected(2), at, noLimit)
	c.must(err)
	defer client.Close()
	accepted, err := server.Accept()
	c.must(err)
	defer accepted.Close()
	query, err := new(dns.Msg).SetQuestion("eu.pay.example.", dns.TypeA).Pack()
	c.must(err)
	for _, upload := range [][]byte{[]byte("HELLO"), append([]byte{0, byte(len(query))}, query...)} {
		for _, step := range []struct {
			from, to net.Conn
			data     []byte
		}{{client, accepted, upload}, {accepted, client, []byte("stored, thank you")}} {
			_, err := step.from.Write(step.data)
			c.must(err)
			_, err = io.ReadFull(step.to, make([]byte, len(step.data)))
			c.must(err)
		}
	}
}

func (c *besideCilium) takesCallbacks(fromPods bool) {
	for j := 2; j >= 1; j-- {
		c.answer(c.addrOf(unselected(j)), lab.Twin(c.addrOf(unselected(j))))
		for _, f := range families {
			c.await(func() error {
				seen, err := c.calls(f.partner, netip.AddrPortFrom(f.vip, callbackPort))
				if err == nil && seen != f.partner {
					c.t.Errorf("the pod sees %s as %s", f.partner, seen)
				}
				return err
			})
		}
		if !fromPods {
			continue
		}
		c.await(func() error {
			conn, err := c.Dial(selected(2), netip.AddrPortFrom(theVIP, callbackPort), time.Second)
			if err == nil {
				err = conn.Close()
			}
			return err
		})
	}
}

func (c *besideCilium) keepsPolicies() {
	pod := selected(2)
	c.ciliumPolicy(2, pod, partner, cilium.DenyEgress)
	c.silent(pod)
	c.ciliumPolicy(2, pod, partner, cilium.DenyIngress)
	c.sees(pod, partner, theVIP)
	c.in("n2", func() error {
		proxy, err := cilium.ListenAsProxy()
		if err == nil {
			c.t.Cleanup(func() { proxy.Close() })
		}
		return err
	})
	c.ciliumPolicy(2, pod, partner, cilium.L7Proxy)
	c.blocks(pod, steer.Proxied)
	c.ciliumPolicy(2, pod, partner, 0)

	// A datagram from port 53 makes the detour of DNS responses, and still has to pass its sender's policy.
	to := netip.AddrPortFrom(c.addrOf(pod), 4000)
	var receiver *net.UDPConn
	c.in(pod, func() (err error) {
		receiver, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(to))
		return err
	})
	defer receiver.Close()
	c.ciliumPolicy(2, unselected(2), to.Addr(), cilium.DenyEgress)
	for _, sender := range []string{unselected(2), "young"} {
		c.in(sender, func() error {
			conn, err := net.DialUDP("udp", &net.UDPAddr{Port: 53}, net.UDPAddrFromAddrPort(to))
			if err == nil {
				_, err = conn.Write(make([]byte, 12)) // without answers, so that the agent does not reorder the two
				err = errors.Join(err, conn.Close())
			}
			return err
		})
	}
	if _, from, err := receiver.ReadFromUDPAddrPort(make([]byte, 12)); err != nil || from.Addr() != c.addrOf("young") {
		c.t.Errorf("the first datagram is from %s: %v", from, err)
	}
}

// guardsTheTunnel has a pod send to the tunnel's port, where it would arrive with its node's address.
func (c *besideCilium) guardsTheTunnel() {
	for _, end := range []netip.Addr{theVIP, c.NodeIP(1)} {
		before := c.dropped(lab.Agent, 2)[steer.Stranger].Packets
		c.sendTunnelled(unselected(2), end, c.inner(selected(1)))
		c.await(func() error {
			if c.dropped(lab.Agent, 2)[steer.Stranger].Packets == before {
				return fmt.Errorf("the pod's node has not dropped its packet to %s", end)
			}
			return nil
		})
	}
}

func (w *world) sh(host, script string, args ...any) {
	w.t.Helper()
	_, err := w.Exec(host, "sh", "-ec", fmt.Sprintf(script, args...))
	w.must(err)
}

func (w *world) in(host string, do func() error) {
	w.t.Helper()
	ns, err := w.Namespace(host)
	w.must(err)
	w.must(ns.Do(do))
}

func (c *besideCilium) outlivesRestarts() {
	tr := c.startTraffic(2)
	unknown, err := c.StartConnects("young", partner, pace)
	c.must(err)
	c.must(c.agent(2).Kill())
	c.restartCilium(2)
	for range 3 { // the kernel takes a moment to detach the programs of a dead process, if they are not pinned
		c.silent("young")
	}
	if c.noLeak(); c.t.Failed() {
		c.t.FailNow()
	}
	c.flowsAgain(tr, time.Now())
	_, err = c.StartAgent(2)
	c.must(err)
	c.await(c.ready(lab.Agent, 2))
	c.flowsAgain(tr, time.Now())
	unknown.Stop()
	c.stop(tr)
}

// The guarantees also hold with Cilium's installNoConntrackIptablesRules, a deleted inlet and new uplinks.
func TestHazardsBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(0, []lab.CiliumMode{lab.CiliumLegacy, lab.CiliumNative})) {
		t.Run(string(mode), func(t *testing.T) {
			if mode == lab.CiliumDefault {
				t.Skip("masquerading by iptables needs conntrack")
			}
			c := newBesideCilium(t, mode)
			for j := 1; j <= 2; j++ {
				for _, side := range []string{"-s", "-d"} {
					c.sh(lab.NodeName(j), "iptables-nft -t raw -I PREROUTING %s 10.244.0.0/16 -j CT --notrack", side)
				}
			}
			c.steers()
			c.inspectsDNS()
			c.leavesLookalikesAlone()
			cache := netip.MustParseAddrPort("169.254.20.10:5353")
			c.sh("n2", "ip addr add %s/32 dev lo", cache.Addr())
			c.restartCilium(2)
			c.must(c.zone.Serve(c.Lab, "n2", cache))
			c.learns(query{2, "udp", cache})
			c.takesCallbacks(false)

			c.must(c.agent(2).Kill())
			c.sh("n2", "ip link del %s", steer.Inlet)
			c.silent(selected(2))
			_, err := c.StartAgent(2)
			c.must(err)
			c.seenEventually(selected(2), partner, theVIP)

			// Two new uplinks lead to the partner: a veth without an address, and then a device without Ethernet.
			c.sh("n2", "ip link add wan0 type veth peer name wan0-far; ip link set wan0 arp off up; ip link set wan0-far up; ip route add %s dev wan0", partner)
			c.seenEventually(selected(2), partner, theVIP)
			c.tunUplink(2, lab.PublicAddr)
			c.sh("n2", "ip route replace %s dev tun0", partner)
			c.seenEventually(selected(2), partner, theVIP)
			c.learns(query{2, "udp", netip.AddrPortFrom(lab.PublicAddr, 53)})
			c.learns(query{2, "tcp", netip.AddrPortFrom(lab.PublicAddr, 5353)})
			c.noLeak()
		})
	}
}

// The agent has no IPv6 rules before the first IPv6 route, and still has to know which connections are older.
func TestTheFirstRouteEndsNoConnectionBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(0, []lab.CiliumMode{lab.CiliumTunnel})) {
		w := prepareFor(t, lab.Options{Cilium: mode, Nodes: 2, GatewayNodes: []int{1}, AgentArgs: wideRanges}, families)
		w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
		w.begin()
		var older []net.Conn
		for _, f := range families {
			conn, err := w.Dial(selected(2), netip.AddrPortFrom(f.public, lab.TCPPort), noLimit)
			w.must(err)
			t.Cleanup(func() { conn.Close() })
			_, err = bufio.NewReader(conn).ReadString('\n')
			w.must(err)
			older = append(older, conn)
		}
		w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`{vips: [%s, "%s"], namespaceSelector: {}, destinations: [{cidr: %s/32}, {cidr: "%s/128"}]}`,
			theVIP, theVIP6, lab.PublicAddr, lab.Twin(lab.PublicAddr))))
		for i, f := range families {
			w.seenEventually(selected(2), f.public, f.vip)
			_, err := older[i].Write([]byte{1})
			w.must(err)
			_, err = older[i].Read(make([]byte, 1))
			w.must(err)
		}
	}
}

// Cilium shows no interface for a pod that has sent nothing, so only the CNI plugin reveals that its address has moved.
func TestAReusedAddressIsSteeredBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(0, []lab.CiliumMode{lab.CiliumDefault, lab.CiliumTunnel})) {
		w := prepareFor(t, lab.Options{Cilium: mode, Nodes: 2, GatewayNodes: []int{1}}, families)
		w.begin()
		mark := w.restartWithCNIPlugin(2)
		old, err := w.Pod(unselected(2))
		w.must(err)
		addr, terminating := old.Addr, old.Manifest()
		terminating.Deleting = true
		w.must(errors.Join(w.Manifests.WritePod(terminating), w.LosePod(old.Name)))
		heir, err := w.AddPod(lab.PodSpec{Name: "heir", Node: 2, Addr: addr, Unlisted: true, Annotations: map[string]string{"sallyport.dev/egress-routes": "payments"}})
		w.must(err)
		pending := heir.Manifest()
		pending.Addr = netip.Addr{}
		w.must(w.Manifests.WritePod(pending))
		gate.Link{Mark: mark}.Announce(cluster.Arrival{UID: heir.UID, Addrs: []netip.Addr{addr, lab.Twin(addr)}})
		w.awaitSelected(2, "heir", true) // the plugin does not wait for a stalled machine
		w.seenEventually("heir", partner, theVIP)
		w.noLeak()
	}
}

// restartWithCNIPlugin returns the plugin's mark, once the new agent of node j lets pods start.
func (w *world) restartWithCNIPlugin(j int) (mark string) {
	w.t.Helper()
	w.must(w.agent(j).Stop())
	dir := w.t.TempDir()
	_, err := w.StartAgent(j, "--cni-conf-dir", dir, "--cni-bin-dir", dir, "--run-dir", dir)
	w.must(err)
	w.await(gate.Mark(dir + "/steering").Check)
	return dir + "/steering"
}

// tunUplink joins node j and the router by two tun devices, and routes the node's traffic to one address through them.
func (c *besideCilium) tunUplink(j int, to netip.Addr) {
	var ends []*os.File
	for i, host := range []string{lab.NodeName(j), lab.Router} {
		tun := &netlink.Tuntap{LinkAttrs: netlink.LinkAttrs{Name: "tun0"}, Mode: netlink.TUNTAP_MODE_TUN, Flags: netlink.TUNTAP_NO_PI, Queues: 1}
		c.in(host, func() error { return netlink.LinkAdd(tun) })
		c.t.Cleanup(func() { tun.Fds[0].Close() })
		ends = append(ends, tun.Fds[0])
		c.sh(host, "ip addr add 198.18.0.%d/24 dev tun0; ip link set tun0 up", i+1)
	}
	for i := range ends {
		go func() {
			packet := make([]byte, 2000)
			for n, err := ends[i].Read(packet); err == nil; n, err = ends[i].Read(packet) {
				_, _ = ends[1-i].Write(packet[:n]) // as a wire, it may lose one
			}
		}()
	}
	c.sh(lab.NodeName(j), "ip route add %s dev tun0", to)
	c.restartCilium(j)
	c.sees(unselected(j), to, netip.MustParseAddr("198.18.0.1"))
	c.logs(lab.Agent, j, "tun0")
}

// An agent without its programs, as on a kernel that rejects them, blocks what Cilium would take past netfilter.
func TestNothingLeaksWithoutTheProgramsBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(1, []lab.CiliumMode{lab.CiliumTunnel, lab.CiliumLegacy})) {
		t.Run(string(mode), func(t *testing.T) {
			w := prepareFor(t, lab.Options{Cilium: mode, Nodes: 2, GatewayNodes: []int{1}, AgentArgs: wideRanges}, families)
			_, err := w.StartGateway(1)
			w.must(err)
			_, err = w.StartAgent(2)
			w.must(err)
			cni := t.TempDir()
			agent, err := w.StartWithout("bpf", lab.Agent, 1, "--cni-conf-dir", cni, "--cni-bin-dir", cni, "--run-dir", cni)
			w.must(err)
			w.await(func() error { // the CNI plugin lets pods start
				_, err := os.Stat(cni + "/steering")
				return err
			})
			w.says(lab.Agent, 1, "EgressRoute payments", "bypasses netfilter is blocked")
			w.await(w.ready(lab.Agent, 2))
			w.young("young", 1)
			holds := func() {
				t.Helper()
				for _, f := range families {
					w.seenEventually(selected(2), f.partner, f.vip) // through the gateway on that node
					for _, pod := range []string{selected(1), unselected(1), "young"} {
						w.sees(pod, f.public, f.node(1))
					}
					_, _ = w.SeenAs("young", f.partner, 200*time.Millisecond)
					if !mode.HostRouting() {
						w.sees(selected(1), f.partner, f.vip)
					} else if as, err := w.SeenAs(selected(1), f.partner, 200*time.Millisecond); err == nil {
						t.Errorf("the pod has reached the partner as %s", as)
					}
				}
				if w.noLeak(); t.Failed() {
					t.FailNow()
				}
			}
			holds()
			w.sh("n1", "ip route get %s from %s | grep -q 'via .* dev eth0'", partner, w.NodeIP(1))

			// Without a route, the kernel would ask the router for the partner's MAC.
			w.sh(lab.Router, "sysctl -w net.ipv4.conf.all.proxy_arp=1 net.ipv4.neigh.eth0.proxy_delay=0")
			w.must(w.Cilium(1, func(c cilium.Node) error {
				nic, err := net.InterfaceByName("eth0")
				if err != nil {
					return err
				}
				c.OnlyNIC = nic.Index
				return c.Start(theVIP)
			}))
			w.sh("n1", "ip route flush table 5364 type multicast; ip link set eth0 alias flapped") // as when the NIC goes down and up
			w.await(func() error {
				_, err := w.Exec("n1", "sh", "-c", "ip route show table 5364 | grep multicast")
				return err
			})
			w.must(agent.Kill())
			holds()

			_, err = w.StartAgent(1)
			w.must(err)
			for _, f := range families {
				w.seenEventually(selected(1), f.partner, f.vip)
			}
			w.await(w.ready(lab.Agent, 1))
			w.sh("n1", "! (ip rule; ip -6 rule; ip route show table all) | grep 5364")
			w.noLeak()
		})
	}
}

// An agent that cannot steer is not ready, and status, doctor, trace and the VIP's holder say why.
func TestADataPlaneThatCannotBeSteeredIsNamed(t *testing.T) {
	t.Parallel()
	type fault struct {
		name, says string
		mode       lab.CiliumMode
		env        []string
		then       func(*world)
	}
	for _, f := range variants(1, []fault{
		{"Cilium with the default settings", "platforms/cilium.yaml", lab.CiliumDefault,
			[]string{"SALLYPORT_BPF_DIR=", "SALLYPORT_MARK_MASK=0x1f00", "SALLYPORT_RULE_PRIORITY=95", "SALLYPORT_TUNNEL_DEVICE=sally0"}, func(w *world) {
				w.says(lab.Agent, 2, "Cilium", "--rule-priority")
				w.says(lab.Agent, 2, "Cilium", "--tunnel-device")
				w.silent(selected(2))
				w.noLeak()
				if _, err := w.SeenAs(unselected(2), lab.PublicAddr, lostAfter); w.dropped(lab.Agent, 2)[steer.Strayed].Packets > 0 {
					w.t.Fatal("a pod without a route is cut off:", err)
				}
				// The settings are corrected, with the old tunnel device and ip rules still in the kernel.
				w.Options.Env = nil
				for _, p := range []*lab.Program{w.gateway(1), w.agent(1), w.agent(2)} {
					w.must(p.Stop())
				}
				w.begin()
				w.seenEventually(selected(2), partner, theVIP)
			}},
		{"Cilium with the programs and the default mask", "platforms/cilium.yaml", lab.CiliumTunnel, []string{"SALLYPORT_MARK_MASK=0x1f00"}, func(w *world) {
			w.restartWithCNIPlugin(2)
			w.young("young", 2)
			w.silent(selected(2))
			w.silent("young")
			w.sees(unselected(2), lab.PublicAddr, w.NodeIP(2))
			w.noLeak()
		}},
		{"Cilium without the programs", "--bpf-dir", lab.CiliumTunnel, []string{"SALLYPORT_BPF_DIR="}, nil},
		{"Cilium without a BPF file system", "mount -t bpf", lab.CiliumTunnel, []string{"SALLYPORT_BPF_DIR=/var/empty"}, nil},
		{"OVN-Kubernetes in shared gateway mode", "routingViaHost", "", nil, nil},
	}) {
		t.Run(f.name, func(t *testing.T) {
			w := newWorld(t, lab.Options{Cilium: f.mode, Nodes: 2, GatewayNodes: []int{1}, Env: f.env})
			if f.mode == "" {
				w.must(w.Manifests.Write("Node", "", "n2", map[string]any{
					"apiVersion": "v1", "kind": "Node", "spec": map[string]any{"podCIDR": lab.PodCIDR(2).String()},
					"metadata": map[string]any{"name": "n2", "annotations": map[string]string{"k8s.ovn.org/l3-gateway-config": `{"default":{"mode":"shared"}}`}},
					"status":   map[string]any{"addresses": []map[string]string{{"type": "InternalIP", "address": w.NodeIP(2).String()}}},
				}))
			}
			w.must(w.StartAll())
			w.says(lab.Agent, 2, "EgressRoute payments", f.says)
			w.says(lab.Gateway, 1, "EgressRoute payments", "Node n2", f.says)
			if err := w.ready(lab.Agent, 2)(); err == nil || !strings.Contains(err.Error(), f.says) {
				t.Errorf("the agent's readiness is %v", err)
			}
			for _, command := range [][]string{{"doctor"}, {"trace", selected(2), netip.AddrPortFrom(partner, lab.TCPPort).String()}} {
				if out, err := w.Exec("n2", binary, slices.Concat(command, []string{"--http", lab.AgentHTTP})...); err == nil || !strings.Contains(out, f.says) {
					t.Errorf("%s ends with %v, and says:\n%s", command[0], err, out)
				}
			}
			if f.then != nil {
				f.then(w)
			}
		})
	}
}

// A CNI that is built on Open vSwitch delivers DNS responses itself, which the agent knows by its device.
func TestFQDNDestinationsBesideOpenVSwitchAreReported(t *testing.T) {
	t.Parallel()
	for _, cni := range variants(0, [][2]string{{"antrea-gw0", "Antrea"}, {"ovn-k8s-mp0", "OVN-Kubernetes"}}) {
		w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
		z.Set(theHost, partner.String())
		w.sh("n2", "ip link add %s type bridge", cni[0])
		w.begin()
		w.says(lab.Gateway, 1, "EgressRoute payments", "Node n2", cni[1]+" delivers DNS responses")
	}
}
