package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Services of the lab: two whose endpoints are the partner's, as the Kubernetes documentation
// shows for databases outside, and that of the API server, whose endpoint is a node.
var (
	partnerService = netip.MustParseAddr("10.96.7.7")
	publicService  = netip.MustParseAddr("10.96.7.9")
	apiService     = netip.MustParseAddr("10.96.0.1")
)

type service struct {
	protocol string
	addr     netip.Addr
	port     int
	endpoint string
}

// proxy translates Services on a node as kube-proxy does in its modes nftables and iptables.
func (w *world) proxy(j int, mode string, services ...service) {
	w.t.Helper()
	if w.Options.Cilium != "" {
		w.ciliumServices(j, services)
		return
	}
	var rules []string
	for _, s := range services {
		rules = append(rules, fmt.Sprintf("ip daddr %s %s dport %d dnat to %s", s.addr, s.protocol, s.port, s.endpoint))
		if mode == "iptables" {
			_, err := w.Exec(lab.NodeName(j), "iptables-nft", "-w", "-t", "nat", "-A", "PREROUTING", "-d", s.addr.String(), "-p", s.protocol,
				"--dport", fmt.Sprint(s.port), "-j", "DNAT", "--to-destination", s.endpoint)
			w.must(err)
		}
	}
	if mode == "nftables" {
		_, err := w.Exec(lab.NodeName(j), "nft", "table ip kube-proxy { chain services { type nat hook prerouting priority -100; "+strings.Join(rules, "; ")+"; }; }")
		w.must(err)
	}
}

// serve answers, on a node, with the address of its client.
func (w *world) serve(j, port int) {
	w.t.Helper()
	ns, err := w.Namespace(lab.NodeName(j))
	w.must(err)
	var l net.Listener
	w.must(ns.Do(func() error {
		l, err = net.Listen("tcp4", fmt.Sprintf(":%d", port))
		return err
	}))
	s := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		from, _ := netip.ParseAddrPort(r.RemoteAddr)
		fmt.Fprint(out, from.Addr())
	})}
	go s.Serve(l)
	w.t.Cleanup(func() { s.Close() })
}

// answers waits until an HTTP server tells a host of the lab that it sees it as the address.
func (w *world) answers(from, url string, as netip.Addr) {
	w.t.Helper()
	w.await(func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		_, body, err := w.Fetch(ctx, from, url)
		if got := strings.TrimSpace(string(body)); err == nil && got != as.String() {
			err = fmt.Errorf("%s is seen by %s as %s, want %s", from, url, got, as)
		}
		return err
	})
}

// Routes are about where packets go, and not about what the pod dialled: a partner is the
// partner by its Service, too, and the cluster's own Services are no route's.
func TestRoutesLookBehindServices(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"nftables", "iptables"} {
		t.Run(mode, func(t *testing.T) {
			w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried, AgentArgs: fastPath})
			w.serve(1, 6443)
			w.proxy(2, mode,
				service{"tcp", partnerService, lab.TCPPort, fmt.Sprintf("%s:%d", partner, lab.TCPPort)},
				service{"tcp", partnerService, 80, fmt.Sprintf("%s:%d", partner, lab.HTTPPort)},
				service{"udp", partnerService, lab.UDPPort, fmt.Sprintf("%s:%d", partner, lab.UDPPort)},
				service{"tcp", publicService, lab.TCPPort, fmt.Sprintf("%s:%d", lab.PublicAddr, lab.TCPPort)},
				service{"tcp", apiService, 443, fmt.Sprintf("%s:6443", w.NodeIP(1))})
			w.seenEventually(selected(2), partner, theVIP)
			w.sees(selected(2), partnerService, theVIP)
			w.answers(selected(2), fmt.Sprintf("http://%s/", partnerService), theVIP)
			echo, err := w.StartEcho(selected(2), partnerService, 5*time.Millisecond)
			w.must(err)
			w.await(func() error {
				if n := echo.Report().Sources()[theVIP]; n < 300 {
					return fmt.Errorf("%d datagrams were answered", n)
				}
				return nil
			})
			if seen := echo.Stop().Sources(); len(seen) != 1 {
				t.Errorf("datagrams by the Service were seen from %v", seen)
			}

			w.sees(unselected(2), publicService, w.NodeIP(2))
			w.must(w.Manifests.WriteRoute("payments", everything+"exclusive: true\n"))
			w.seenEventually(selected(2), lab.PublicAddr, theVIP, w.NodeIP(2))
			w.sees(selected(2), publicService, theVIP)
			w.awaitSilent(unselected(2), publicService)
			w.young("young", 2) // its first packets wait, but for those to the cluster's own
			for _, pod := range []string{selected(2), unselected(2), "young"} {
				w.answers(pod, fmt.Sprintf("http://%s:443/", apiService), w.NodeIP(2))
			}
			// In its mode ipvs kube-proxy has the Services' addresses on an interface of the node.
			ipvs := netip.MustParseAddr("10.96.0.20")
			_, err = w.Exec(lab.NodeName(2), "ip", "addr", "add", ipvs.String()+"/32", "dev", "lo")
			w.must(err)
			if w.Options.Cilium != "" { // Cilium follows the node's addresses
				w.restartCilium(2)
			}
			w.serve(2, 6443)
			for _, pod := range []string{selected(2), unselected(2), "young"} {
				p, err := w.Pod(pod)
				w.must(err)
				w.answers(pod, fmt.Sprintf("http://%s:%d/", ipvs, 6443), p.Addr)
			}
			w.noLeak()
		})
	}
}

const everything = `
vip: 192.0.2.10
namespaceSelector: {}
destinations:
- cidr: 0.0.0.0/0
`

// TestWhatLeavesAsAVIPLeavesByItsInterface where that has a default route of its own or the VIP a gateway; else it is named.
func TestWhatLeavesAsAVIPLeavesByItsInterface(t *testing.T) {
	t.Parallel()
	const holder = 1
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{holder}, VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.11"), theVIP}, GatewayArgs: unhurried})
	on := func(command string) string {
		t.Helper()
		out, err := w.Exec(lab.NodeName(holder), "sh", "-c", command)
		w.must(err)
		return strings.TrimSpace(out)
	}
	on("ip link add link eth0 name partners type macvlan mode bridge && ip link set partners up")
	w.Options.VIPs = w.Options.VIPs[:1]
	w.Options.GatewayArgs = append([]string{"--vip", theVIP.String() + "@partners"}, unhurried...)
	w.must(w.StartAll())
	w.awaitReady()
	w.says(lab.Gateway, holder, "VIP "+theVIP.String(), "the VIP is on partners", "203.0.113.5/32", "leaves through eth0", "--vip 192.0.2.10@partners,gateway=ROUTER")
	leaves := func(how string) {
		t.Helper()
		on("nft 'table netdev seen; delete table netdev seen; table netdev seen { chain out { type filter hook egress device partners priority 0; ip saddr 192.0.2.10 ip daddr 203.0.113.5 counter; }; }'")
		w.must(w.gateway(holder).Stop())
		w.restartGateway(holder)
		for _, j := range []int{1, 2} {
			w.seenEventually(selected(j), partner, theVIP)
		}
		if got := on("nft list chain netdev seen out"); strings.Contains(got, "packets 0 ") {
			t.Errorf("%s: the partner was not reached by the VIP's interface: %s", how, got)
		}
		for _, p := range w.status(lab.Gateway, holder).Problems {
			if strings.Contains(p.Message, "the VIP is on partners") {
				t.Errorf("%s: still named: %s", how, p)
			}
		}
	}
	w.Options.GatewayArgs[1] += ",gateway=192.0.2.254"
	leaves("with a gateway")
	w.Options.GatewayArgs[1] = theVIP.String() + "@partners"
	on("ip route add default via 192.0.2.254 dev partners onlink metric 1000") // it stays when the VIP, its only address, leaves
	leaves("with a default route")
	on("ip rule del iif " + w.TunnelDevice() + " lookup 5300")
	w.await(func() error {
		if !strings.Contains(on("ip rule"), "lookup 5300") {
			return errors.New("the rule of the VIPs' ways out is not put back")
		}
		return nil
	})
	w.sees(unselected(holder), lab.PublicAddr, w.NodeIP(holder))
	w.must(w.gateway(holder).Stop())
	w.must(w.agent(holder).Stop())
	w.cleanup(holder)
	if rules := on("ip rule; ip route show table all"); strings.Contains(rules, "5300") {
		t.Errorf("left by cleanup: %s", rules)
	}
}
