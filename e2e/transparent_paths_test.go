package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/conversation"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The intended differences of TCP and UDP, and where the comparison allows for each.
var (
	_ = intend("Source address and port")            // conversation.Source
	_ = intend("TTL and hop limit")                  // conversation.TTL, and conversation.Midpoint during a handover
	_ = intend("Path MTU")                           // conversation.Path.MTU
	_ = intend("Duplicates while a cloud VIP moves") // conversation.Path.Doubles
	_ = intend("Proxy: closed port")                 // conversation.Refusal
	_ = intend("Proxy: urgent data, TCP options")    // conversation.Urgent, conversation.FastOpen
	_ = intend("Proxy: late write errors")           // conversation.KeepWriting does not count the writes
)

func always(value any) func(conversation.Fact) string {
	return func(conversation.Fact) string { return fmt.Sprint(value) }
}

// oneHopMore is the TTL of a packet that the gateway has forwarded too.
func (w *world) oneHopMore(direct conversation.Fact) string {
	ttl, _ := strconv.Atoi(direct.Value)
	if w.Options.Cilium.HostRouting() { // only steered packets are forwarded by their node's kernel
		ttl--
	}
	return strconv.Itoa(ttl - 1)
}

// tunnelMTU is what the tunnel leaves of the lab's MTU.
func tunnelMTU(f side) int {
	if f.vip.Is6() {
		return linkMTU - 56
	}
	return linkMTU - 36
}

const (
	linkMTU   = 1500
	narrowMTU = 1280 // of the router's link to narrowPartner

	talkPort    = 6000 // of servers; a callback to a pod on node j has talkPort+j at the VIP
	proxiedPort = 6100 // of servers behind the proxy
	forwardPort = 6200 // of the proxy: one for each family
	clockPort   = 6300 // of the proxy, for the control connection
	talkHost    = "talk.partner.example"
)

var narrowPartner = netip.MustParseAddr("203.0.113.6")

// talkPath is a path through Sallyport, with the direct path that it must equal.
type talkPath struct {
	conversation.Path
	name     string
	direct   *conversation.Path
	intended conversation.Intended
	fastOn   int // the node whose agent has this path's packets on the fast path; 0 for none
}

// inFamily returns an IPv4 address of the lab, or its twin.
func (f side) inFamily(a netip.Addr) netip.Addr {
	if f.vip.Is6() {
		return lab.Twin(a)
	}
	return a
}

// vipFor returns the VIP that a pod uses if its route has all VIPs of the lab, or the last address of that VIP's block.
func (w *world) vipFor(pod string, f side) netip.Addr {
	return w.lastOfBlock(vipOf(pod, slices.DeleteFunc(slices.Clone(w.Options.VIPs), func(v netip.Addr) bool { return v.Is6() != f.vip.Is6() })))
}

// startTalkLab returns a running lab for talkPaths. The VIPs of the options form pools with those of families.
func startTalkLab(t *testing.T, o lab.Options, fast bool) *world {
	flag := []string{fmt.Sprintf("--fast-path=%t", fast)}
	nameServer := netip.AddrPortFrom(lab.PublicAddr, 53)
	o.AgentArgs = flag
	o.GatewayArgs = flag
	o.Env = []string{"SALLYPORT_NAMES_SERVER=" + nameServer.String()}
	w := prepareFor(t, o, families)
	zone := lab.NewZone()
	zone.Set(talkHost, lab.PublicAddr.String(), lab.Twin(lab.PublicAddr).String())
	w.must(zone.Serve(w.Lab, lab.PartnerHost, nameServer))
	t.Cleanup(zone.Close)
	calledRoute := w.writeTalkRoutes()

	run := func(host, format string, args ...any) {
		t.Helper()
		words := strings.Fields(fmt.Sprintf(format, args...))
		_, err := w.Exec(host, words[0], words[1:]...)
		w.must(err)
	}
	run(lab.PartnerHost, "ip address add %s/24 dev eth0", narrowPartner)
	run(lab.PartnerHost, "ip address add %s/120 dev eth0 nodad preferred_lft 0", lab.Twin(narrowPartner))
	for _, f := range families {
		run(lab.Router, "ip route add %s dev eth1 mtu lock %d", f.inFamily(narrowPartner), narrowMTU)
	}
	if callee := w.addrOf(unselected(2)); o.Cloud != nil { // it answers direct callers with its own address
		run(lab.Router, "nft add rule inet cloud own ip saddr %s accept; add rule inet cloud own ip6 saddr %s accept", callee, lab.Twin(callee))
	}
	hosts := []string{lab.Router, lab.PartnerHost}
	for _, j := range w.Options.Outside {
		hosts = append(hosts, lab.NodeName(j))
	}
	for _, j := range w.ClusterNodes() {
		hosts = append(hosts, lab.NodeName(j), selected(j), unselected(j))
		node, err := w.Namespace(lab.NodeName(j))
		w.must(err)
		marked := lab.PodCIDR(j)
		if w.Options.Cilium.HostRouting() { // the direct path bypasses such rules
			marked = lab.PodCIDR(0)
		}
		// Calico's DSCP annotation makes such a rule. kube-proxy drops invalid packets, which a node would answer with a reset.
		_, err = node.Feed(fmt.Sprintf(`table inet host {
	chain forward { type filter hook forward priority 0; ct state invalid drop; }
	chain input { type filter hook input priority 0; meta l4proto tcp ct state invalid drop; }
	chain dscp { type filter hook postrouting priority mangle
		ip saddr %[1]s th sport %[3]d-%[4]d ip dscp set ef
		ip saddr %[1]s th dport %[3]d-%[4]d ip dscp set ef
		ip6 saddr %[2]s th sport %[3]d-%[4]d ip6 dscp set ef
		ip6 saddr %[2]s th dport %[3]d-%[4]d ip6 dscp set ef
	}
}`, marked, lab.TwinRange(marked), conversation.FirstMarkedPort, conversation.LastMarkedPort), "nft", "-f", "-")
		w.must(err)
		pod := w.addrOf(calledPod(j))
		w.must(w.Manifests.WriteService(fmt.Sprint("talk", j), calledRoute, []netip.Addr{pod, lab.Twin(pod)},
			lab.Called{Name: "tcp", Protocol: "TCP", Port: uint16(talkPort + j), Target: talkPort},
			lab.Called{Name: "udp", Protocol: "UDP", Port: uint16(talkPort + j), Target: talkPort}))
	}
	w.must(w.Route(lab.Router, netip.PrefixFrom(w.addrOf(unselected(2)), 32), w.NodeIP(2))) // for direct callers
	for _, host := range hosts {
		ns, err := w.Namespace(host)
		w.must(err)
		w.must(ns.Sysctls(conversation.Sysctls()...))
	}
	// br_netfilter forgets the size of IPv6 fragments, so they never pass the narrow link, not even on the direct path.
	run(lab.NodeName(2), "sysctl -e net.bridge.bridge-nf-call-ip6tables=0")
	w.begin()
	return w
}

// writeTalkRoutes returns the name of the route with the callbacks. A block's addresses accept none, so with blocks a
// second route has them at the VIPs.
func (w *world) writeTalkRoutes() string {
	write := func(name string, addrs []netip.Addr, more string) string {
		vips, err := json.Marshal(addrs)
		w.must(err)
		w.must(w.Manifests.WriteRoute(name, fmt.Sprintf(`
vips: %s
namespaceSelector: {}
destinations: [{cidr: "%s/32"}, {cidr: "%s/128"}, {cidr: "%s/32"}, {cidr: "%s/128"}, {host: %s, ports: [{port: %[7]d}, {protocol: UDP, port: %[7]d}]}]
%s
`, vips, partner, partner6, narrowPartner, lab.Twin(narrowPartner), talkHost, talkPort, more)))
		return name
	}
	callbacks := fmt.Sprintf(`callbacks: [{from: ["%s/32", "%s/128"], ports: [{port: %d, endPort: %d}, {protocol: UDP, port: %[3]d, endPort: %[4]d}]}]`,
		partner, partner6, talkPort, talkPort+w.Options.Nodes)
	if w.Options.Blocks == nil {
		return write("payments", w.Options.VIPs, callbacks)
	}
	write("payments", []netip.Addr{w.lastOfBlock(theVIP), w.lastOfBlock(theVIP6)}, "")
	return write("hooks", w.Options.VIPs, callbacks)
}

// calledPod answers the callbacks to node j. A route need not select such a pod.
func calledPod(j int) string {
	if j == 3 {
		return unselected(j)
	}
	return selected(j)
}

// startTalkProxy starts the proxy of talkPaths.
func (w *world) startTalkProxy() *lab.Proxy {
	args := []string{"--forward", fmt.Sprintf("%d=%s", clockPort, netip.AddrPortFrom(partner, lab.TCPPort))}
	for i, f := range families {
		args = append(args, "--forward", fmt.Sprintf("%d=%s", forwardPort+i, netip.AddrPortFrom(f.partner, proxiedPort)))
	}
	return w.startProxy(3, "payments", args...)
}

// talkPaths returns all paths of one family. The first gateway holds the VIPs at first, and the second after a handover.
func (w *world) talkPaths(f side, proxy *lab.Proxy) (paths []talkPath) {
	host := func(name string) conversation.Host {
		ns, err := w.Namespace(name)
		w.must(err)
		return ns
	}
	port := func(name string, at netip.Addr, port uint16) *conversation.Port {
		return &conversation.Port{Host: host(name), Addr: netip.AddrPortFrom(f.inFamily(at), port)}
	}
	from := func(pod string, to *conversation.Port, mtu int) conversation.Path {
		return conversation.Path{Client: host(pod), From: f.inFamily(w.addrOf(pod)), Dial: to.Addr, Server: to, MTU: mtu}
	}
	add := func(name string, fastOn int, p conversation.Path, direct *conversation.Path, intended conversation.Intended) {
		p.Doubles = w.Options.Cloud != nil
		paths = append(paths, talkPath{p, f.name + "/" + name, direct, intended, fastOn})
	}

	mtu := tunnelMTU(f)
	if w.Options.Cloud != nil && f.vip.Is6() {
		mtu -= 50 // for the gateways' segment
	}
	byCIDR, byHost, narrow := port(lab.PartnerHost, partner, talkPort), port(lab.PartnerHost, lab.PublicAddr, talkPort), port(lab.PartnerHost, narrowPartner, talkPort)
	direct, directNarrow := from(unselected(2), byHost, linkMTU), from(unselected(2), narrow, narrowMTU)
	egress := func(j int) conversation.Intended {
		return conversation.Intended{conversation.Source: always(w.vipFor(selected(j), f)), conversation.TTL: w.oneHopMore}
	}
	add("pod-on-n1", 1, from(selected(1), byCIDR, mtu), &direct, egress(1))
	add("pod-on-n2", 2, from(selected(2), byCIDR, mtu), &direct, egress(2))
	add("host", 3, from(selected(3), byHost, mtu), &direct, egress(3))
	add("small-mtu", 2, from(selected(2), narrow, narrowMTU), &directNarrow, egress(2))

	callee := port(unselected(2), w.addrOf(unselected(2)), talkPort)
	directCall := conversation.Path{Client: host(lab.PartnerHost), From: f.public, Dial: callee.Addr, Server: callee, MTU: linkMTU}
	for j, fastOn := range []int{1, 2, 0} {
		pod := calledPod(j + 1)
		add("callback-to-"+lab.NodeName(j+1), fastOn, conversation.Path{
			Client: host(lab.PartnerHost), From: f.partner, Dial: netip.AddrPortFrom(f.vip, uint16(talkPort+j+1)),
			Server: port(pod, w.addrOf(pod), talkPort), MTU: mtu,
		}, &directCall, conversation.Intended{conversation.Source: always(f.partner), conversation.TTL: w.oneHopMore}) // the caller's own address
	}

	proxied := port(lab.PartnerHost, partner, proxiedPort)
	forward := forwardPort + slices.IndexFunc(families, func(other side) bool { return other.vip == f.vip })
	for _, mode := range []struct {
		name      string
		port      int
		handshake func(io.ReadWriter) error
		refusal   string
	}{
		{"connect", lab.ProxyPort, askByCONNECT(proxied.Addr), "HTTP 502"},
		{"socks5", lab.ProxyPort, askBySOCKS5(proxied.Addr), "SOCKS5 reply 5"},
		{"forward", forward, nil, "ECONNRESET"},
	} {
		p := from(unselected(1), proxied, linkMTU)
		p.Dial, p.Proxied, p.Handshake = netip.AddrPortFrom(f.inFamily(proxy.Addr.Addr()), uint16(mode.port)), true, mode.handshake
		add(mode.name, 3, p, &direct, conversation.Intended{
			conversation.Source: always(w.vipFor(selected(3), f)), conversation.Refusal: always(mode.refusal),
			conversation.Urgent: always("ab"), conversation.FastOpen: always(false),
		})
	}
	return paths
}

// askByCONNECT returns a handshake that reads no byte of the tunnel.
func askByCONNECT(to netip.AddrPort) func(io.ReadWriter) error {
	return func(conn io.ReadWriter) error {
		_, err := fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: %[1]s\r\nProxy-Authorization: Basic bGVnYWN5OnNlY3JldA==\r\n\r\n", to)
		var head []byte
		for b := []byte{0}; err == nil && !bytes.HasSuffix(head, []byte("\r\n\r\n")); head = append(head, b[0]) {
			_, err = conn.Read(b)
		}
		if _, status, _ := strings.Cut(string(head), " "); err == nil && !strings.HasPrefix(status, "200") {
			return fmt.Errorf("HTTP %.3s", status)
		}
		return err
	}
}

// askBySOCKS5 returns a handshake of RFC 1928 and RFC 1929.
func askBySOCKS5(to netip.AddrPort) func(io.ReadWriter) error {
	addressType := map[bool]byte{false: 1, true: 4}[to.Addr().Is6()]
	request := slices.Concat([]byte{5, 1, 0, addressType}, to.Addr().AsSlice(), []byte{byte(to.Port() >> 8), byte(to.Port())})
	return func(conn io.ReadWriter) error {
		reply := make([]byte, 22)
		for _, turn := range []struct {
			send   string
			answer int
		}{{"\x05\x01\x02", 2}, {"\x01\x06legacy\x06secret", 2}, {string(request), 4}} {
			if _, err := io.WriteString(conn, turn.send); err != nil {
				return err
			}
			if _, err := io.ReadFull(conn, reply[:turn.answer]); err != nil {
				return err
			}
		}
		if reply[1] != 0 {
			return fmt.Errorf("SOCKS5 reply %d", reply[1])
		}
		_, err := io.ReadFull(conn, reply[:map[byte]int{1: 6, 4: 18}[reply[3]]]) // the bound address and port
		return err
	}
}
