package e2e

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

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

// With BPF masquerading, only Sallyport tracks the connections that are older than the first route.
func TestTheFirstRouteEndsNoConnectionBesideCilium(t *testing.T) {
	t.Parallel()
	for _, mode := range ciliumModes(variants(0, []lab.CiliumMode{lab.CiliumTunnel, lab.CiliumLegacy})) {
		w := prepareFor(t, lab.Options{Cilium: mode, Nodes: 2, GatewayNodes: []int{1}, AgentArgs: wideRanges}, families)
		w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
		w.must(w.Annotate(selected(2), ""))
		w.begin()
		var older []net.Conn
		for _, f := range families {
			conn, err := w.Dial(selected(2), netip.AddrPortFrom(f.public, lab.TCPPort), await.Limit)
			w.must(err)
			t.Cleanup(func() { conn.Close() })
			_, err = bufio.NewReader(conn).ReadString('\n')
			w.must(err)
			older = append(older, conn)
		}
		w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`{vips: [%s, "%s"], namespaceSelector: {}, podSelector: {}, destinations: [{cidr: %s/32}, {cidr: "%s/128"}]}`,
			theVIP, theVIP6, lab.PublicAddr, lab.Twin(lab.PublicAddr))))
		for i, f := range families {
			w.seenEventually(selected(2), f.public, f.vip, f.node(2))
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
		plugin := w.restartWithCNIPlugin(2)
		old, err := w.Pod(unselected(2))
		w.must(err)
		addr, terminating := old.Addr, old.Manifest()
		terminating.Deleting = true
		w.must(errors.Join(w.Manifests.WritePod(terminating), w.LosePod(old.Name)))
		successor, err := w.AddPod(lab.PodSpec{Name: "heir", Node: 2, Addr: addr, Unlisted: true, Annotations: map[string]string{"sallyport.dev/egress-routes": "payments"}})
		w.must(err)
		pending := successor.Manifest()
		pending.Addr = netip.Addr{}
		w.must(w.Manifests.WritePod(pending))
		plugin.Announce(cluster.Arrival{UID: successor.UID, Addrs: []netip.Addr{addr, lab.Twin(addr)}})
		w.awaitSelected(2, "heir", true) // the plugin does not wait for a stalled machine
		w.seenEventually("heir", partner, theVIP)
		w.noLeak()
	}
}

// restartWithCNIPlugin returns the plugin's configuration, once the new agent of node j lets pods start.
func (w *world) restartWithCNIPlugin(j int) cni.PluginConf {
	w.t.Helper()
	w.must(w.agent(j).Stop())
	_, err := w.Runtime(j).StartAgent()
	w.must(err)
	w.await(w.Runtime(j).Gated)
	return w.Runtime(j).Plugin()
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
