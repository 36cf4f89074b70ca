package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/lab/cilium"
	nf "github.com/sallyport/sallyport/internal/netfilter"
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
	touched int  // calls of touchView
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
	c.blocks("young", steer.UnknownPod)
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
	if as, err := c.connect(selected(q.node), addr, await.Limit); err != nil || as != theVIP.String() {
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
	client, err := c.Dial(selected(2), at, await.Limit)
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
		before := c.dropped(lab.Agent, 2)[steer.UnknownSender].Packets
		c.sendTunnelled(unselected(2), end, c.inner(selected(1)))
		c.await(func() error {
			if c.dropped(lab.Agent, 2)[steer.UnknownSender].Packets == before {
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
