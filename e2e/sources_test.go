package e2e

import (
	"context"
	wire "encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/vip/segment"
)

const holderAPIPort = 7966

// The partner's ports for the packets that must not arrive, and for the same packets of a sender who may send them.
const forgedPort, genuinePort = 7100, 7101

// forgeries is a lab in which the partner's capture looks for packets to forgedPort.
type forgeries struct {
	*world
	mu      sync.Mutex
	arrived []lab.Arrival
}

func (w *world) watchForgeries() *forgeries {
	f := &forgeries{world: w}
	stop, err := w.WatchPartner(func(a lab.Arrival) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if a.To.Port() == forgedPort || a.To.Port() == genuinePort {
			f.arrived = append(f.arrived, a)
		}
	})
	w.must(err)
	w.t.Cleanup(stop)
	return f
}

func (f *forgeries) find(is func(lab.Arrival) bool) (a lab.Arrival, found bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if i := slices.IndexFunc(f.arrived, is); i >= 0 {
		return f.arrived[i], true
	}
	return a, false
}

// drops repeats send until a program has counted a drop for the reason. Nothing may reach forgedPort meanwhile.
func (f *forgeries) drops(what string, role lab.Role, j int, reason string, send func()) {
	f.t.Helper()
	before := f.dropped(role, j)[reason].Packets
	f.await(func() error {
		send()
		after := f.dropped(role, j)[reason].Packets
		if a, found := f.find(func(a lab.Arrival) bool { return a.To.Port() == forgedPort }); found {
			witness.Final(f.t, "wrong source")
			f.t.Fatalf("%s: the partner has a forged packet from %s", what, a.From)
		}
		if after == before {
			return fmt.Errorf("%s: the %s of n%d counts no %s", what, role, j, reason)
		}
		return nil
	})
}

// delivers repeats send until a packet from the address reaches genuinePort.
func (f *forgeries) delivers(what string, from netip.Addr, send func()) {
	f.t.Helper()
	since := time.Now()
	f.await(func() error {
		send()
		if _, found := f.find(func(a lab.Arrival) bool {
			return a.To.Port() == genuinePort && a.From.Addr() == from && a.At.After(since)
		}); !found {
			return fmt.Errorf("%s: the partner has nothing from %s", what, from)
		}
		return nil
	})
}

// sends returns a function that sends one datagram.
func (w *world) sends(s lab.Sender, to netip.Addr, port uint16, payload []byte) func() {
	return func() { w.must(w.SendAs(w.t.Context(), s, netip.AddrPortFrom(to, port), payload)) }
}

// tunnels returns a function that sends the tunnel packet of a pod's datagram to a port of the partner.
func (w *world) tunnels(s lab.Sender, f side, pod string, port uint16) func() {
	inner := lab.Tunnelled(netip.AddrPortFrom(f.of(w.addrOf(pod)), 40000), netip.AddrPortFrom(f.partner, port))
	return w.sends(s, f.vip, tunnel.DefaultConfig().Port, inner)
}

// connects returns a function that fails the test if the sender can establish a TCP connection.
func (w *world) connects(s lab.Sender, to netip.Addr, port uint16) func() {
	return func() {
		ctx, cancel := context.WithTimeout(w.t.Context(), 50*time.Millisecond)
		defer cancel()
		if conn, err := w.OpenAs(ctx, s, "tcp", netip.AddrPortFrom(to, port)); err == nil {
			conn.Close()
			w.t.Fatalf("%+v has connected to %s, port %d", s, to, port)
		}
	}
}

// of returns an IPv4 address of the lab, or its twin on the side of IPv6.
func (s side) of(a netip.Addr) netip.Addr {
	if s.vip.Is6() {
		return lab.Twin(a)
	}
	return a
}

func borrowing(host string, from netip.Addr) lab.Sender {
	return lab.Sender{Host: host, From: netip.AddrPortFrom(from, 0)}
}

// sendFrame sends an Ethernet frame from a pod to its node's bridge, as NET_RAW allows. The payload begins with the EtherType.
func (w *world) sendFrame(pod string, j int, from net.HardwareAddr, payload []byte) {
	w.t.Helper()
	to := w.macOf(lab.NodeName(j), "cni0")
	w.in(pod, func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		fd, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW, 0)
		if err != nil {
			return err
		}
		return errors.Join(unix.Sendto(fd, slices.Concat(to, from, payload), 0, &unix.SockaddrLinklayer{Ifindex: eth0.Index}), unix.Close(fd))
	})
}

func (w *world) macOf(host, device string) net.HardwareAddr {
	w.t.Helper()
	ns, err := w.Namespace(host)
	w.must(err)
	return ns.Link(w.t, device).HardwareAddr
}

// framed returns a datagram after the given VLAN tags and its EtherType.
func framed(from, to netip.AddrPort, tags ...uint16) (payload []byte) {
	for _, tag := range tags {
		payload = wire.BigEndian.AppendUint32(payload, uint32(tag)<<16) // the ID is 0
	}
	etherType := map[bool]uint16{false: unix.ETH_P_IP, true: unix.ETH_P_IPV6}[to.Addr().Is6()]
	return append(wire.BigEndian.AppendUint16(payload, etherType), lab.Datagram(from, to)...)
}

// The node n1 is the holder, and n2 has no gateway.
func startForForgeries(t *testing.T, o lab.Options) *forgeries {
	t.Helper()
	o.Nodes = 2
	o.GatewayNodes = []int{1}
	o.Masquerade = lab.MasqueradeNft
	w := startPlain(t, o, families)
	for _, f := range families {
		w.sees(selected(1), f.partner, f.vip)
		w.sees(selected(2), f.partner, f.vip)
	}
	return w.watchForgeries()
}

func TestAnAddressCountsOnlyFromItsOwnInterface(t *testing.T) {
	t.Parallel()
	w := startForForgeries(t, lab.Options{})
	w.must(w.AddContainer(2))
	w.must(w.AddHost("stranger", netip.MustParseAddr("192.0.2.77")))
	for _, f := range families {
		for j := 1; j <= 2; j++ {
			w.neighbourGetsNothing(f, j)
		}
		victim := f.of(w.addrOf(selected(2)))
		w.sh("stranger", "ip route add %s via %s", f.partner, f.node(2))
		for _, host := range []string{lab.ContainerName(2), "stranger"} {
			w.drops(host+" as a selected pod", lab.Agent, 2, steer.ForgedSource, w.sends(borrowing(host, victim), f.partner, forgedPort, nil))
		}
		// The same on a connection that the pod has.
		own := lab.Sender{Host: selected(2), From: netip.AddrPortFrom(victim, 40001)}
		w.delivers("the pod itself", f.vip, w.sends(own, f.partner, genuinePort, nil))
		own.Host = "stranger"
		w.drops("a stranger on the pod's connection", lab.Agent, 2, steer.ForgedSource, w.sends(own, f.partner, genuinePort, nil))

		w.must(w.agent(2).Kill())
		w.sh(unselected(2), "ip address flush dev eth0 to %s; ip address add %s dev eth0", f.of(w.addrOf(unselected(2))), victim)
		_, err := w.StartAgent(2)
		w.must(err)
		w.awaitReady()
		w.drops("a neighbour that has only the pod's address, after a restart", lab.Agent, 2, steer.ForgedSource, func() {
			w.sendFrame(unselected(2), 2, w.macOf(unselected(2), "eth0"), framed(netip.AddrPortFrom(victim, 1), netip.AddrPortFrom(f.partner, forgedPort)))
		})
		w.sees(selected(2), f.partner, f.vip)
		w.must(w.RemovePod(unselected(2)))
		_, err = w.AddPod(lab.PodSpec{Name: unselected(2), Node: 2})
		w.must(err)
	}

	w.must(w.Manifests.Remove("EgressRoute", "", "payments"))
	w.await(func() error {
		if notes := fmt.Sprint(w.status(lab.Agent, 2).Notes); !strings.Contains(notes, "the route was deleted") {
			return fmt.Errorf("the agent has the notes %s", notes)
		}
		return nil
	})
	w.drops("the VIP of a route that may come back", lab.Agent, 2, steer.ForgedSource,
		w.sends(borrowing(unselected(2), theVIP), partner, forgedPort, nil))
}

// neighbourGetsNothing lets the unselected pod of a node send as its selected neighbour, as a node and as the VIP.
func (w *forgeries) neighbourGetsNothing(f side, j int) {
	w.t.Helper()
	pod, victim := unselected(j), f.of(w.addrOf(selected(j)))
	refused := func(what string, send func()) {
		w.t.Helper()
		w.drops(fmt.Sprintf("%s, %s %s", f.name, pod, what), lab.Agent, j, steer.ForgedSource, send)
	}
	refused("as its neighbour", w.sends(borrowing(pod, victim), f.partner, forgedPort, nil))
	for _, tags := range [][]uint16{nil, {unix.ETH_P_8021Q}, {unix.ETH_P_8021Q, unix.ETH_P_8021Q}, {unix.ETH_P_8021Q, unix.ETH_P_8021AD}} {
		refused(fmt.Sprintf("with its neighbour's MAC and the VLAN tags %x", tags), func() {
			w.sendFrame(pod, j, w.macOf(selected(j), "eth0"), framed(netip.AddrPortFrom(victim, 1), netip.AddrPortFrom(f.partner, forgedPort), tags...))
		})
	}
	w.sh(pod, "ip address add %s dev eth0; ip neighbour flush dev eth0", victim)
	refused("with its neighbour's address added", w.connects(borrowing(pod, victim), f.partner, lab.TCPPort))
	w.sh(lab.NodeName(j), "ip neighbour flush dev cni0") // both pods answer the node's next request
	w.sees(selected(j), f.partner, f.vip)
	w.sh(pod, "ip address flush dev eth0 to %s; ip neighbour flush dev eth0", victim)

	other := 3 - j
	refused("as another node, to the tunnel", w.tunnels(borrowing(pod, f.node(other)), f, selected(other), forgedPort))
	refused("as another node, to the holder's API", w.connects(borrowing(pod, f.node(other)), f.vip, holderAPIPort))
	refused("as the VIP", w.sends(borrowing(pod, f.vip), f.partner, forgedPort, nil))
	refused("as the VIP, to its node's tunnel", w.sends(borrowing(pod, f.vip), f.node(j), tunnel.DefaultConfig().Port, nil))
}

// The fast path runs before the bridge. A Pod without a UID stands for any container with its address.
func TestANeighbourGetsNoVIPOnTheFastPath(t *testing.T) {
	t.Parallel()
	w := startForForgeries(t, lab.Options{AgentArgs: fastPath, GatewayArgs: fastPath})
	addr := w.addrOf(selected(2))
	w.must(w.Manifests.Remove("Pod", "default", selected(2)))
	w.must(w.Manifests.WriteText("container.yaml", fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: container, annotations: {%s: payments}},
spec: {nodeName: n2}, status: {podIPs: [{ip: %s}, {ip: "%s"}]}}`, lab.RoutesAnnotation, addr, lab.Twin(addr))))
	w.await(func() error {
		if pods := w.status(lab.Agent, 2).Pods; len(pods) != 2 || pods[0].Name != "container" {
			return fmt.Errorf("the agent has the pods %v", pods)
		}
		return nil
	})
	for _, f := range families {
		w.sees(selected(2), f.partner, f.vip)
		from, to := netip.AddrPortFrom(f.of(addr), 40002), netip.AddrPortFrom(f.partner, genuinePort)
		genuine := w.sends(lab.Sender{Host: selected(2), From: from}, f.partner, genuinePort, nil)
		goesFast := func() {
			before := w.beside(2).PacketsOut
			w.await(func() error {
				if genuine(); w.beside(2).PacketsOut == before {
					return errors.New("the pod's flow is not on the fast path")
				}
				return nil
			})
		}
		// The neighbour's frames differ from the pod's in nothing. They also move the pod's MAC to the neighbour's port.
		for range 2 {
			goesFast()
			for range 3 {
				w.drops(f.name+", a neighbour on the pod's flow", lab.Agent, 2, steer.ForgedSource, func() {
					before := w.beside(2).PacketsOut
					for range 3 {
						w.sendFrame(unselected(2), 2, w.macOf(selected(2), "eth0"), framed(netip.AddrPortFrom(f.of(w.addrOf(unselected(2))), 1), udpTo(f.node(2))))
						w.sendFrame(unselected(2), 2, w.macOf(selected(2), "eth0"), framed(from, to))
					}
					if sent := w.beside(2).PacketsOut - before; sent > 0 {
						t.Fatalf("%s: the fast path has sent %d packets of the neighbour", f.name, sent)
					}
				})
			}
			if programs, err := w.TCXPrograms("n2"); err != nil || strings.Contains(programs, "lxc11") {
				t.Fatalf("%s: the fast path has followed the pod's MAC to the neighbour's port: %v\n%s", f.name, err, programs)
			}
		}
	}
}

func TestOnlyRootUsesSallyportsPorts(t *testing.T) {
	t.Parallel()
	w := startForForgeries(t, lab.Options{})
	usersGetNothing := func(role lab.Role, j int) {
		t.Helper()
		user, root := lab.Sender{Host: lab.NodeName(j), UID: lab.Nobody}, lab.Sender{Host: lab.NodeName(j)}
		for _, f := range families {
			refused := func(what string, send func()) {
				t.Helper()
				w.drops(fmt.Sprintf("%s, a user of n%d %s", f.name, j, what), role, j, rootonly.Refused, send)
			}
			user.From = netip.AddrPortFrom(f.node(j), 0)
			root.From = user.From
			w.delivers("root's tunnel packet", f.vip, w.tunnels(root, f, selected(j), genuinePort))
			refused("in the tunnel", w.tunnels(user, f, selected(j), forgedPort))
			refused("to another node's tunnel", w.sends(user, f.node(3-j), tunnel.DefaultConfig().Port, nil))
			refused("at the holder's API", w.connects(user, f.vip, holderAPIPort))
			if j == 1 || f.vip.Is6() { // IP_FREEBIND lets any user send from any IPv6 address
				refused("as the VIP", w.sends(lab.Sender{Host: user.Host, UID: lab.Nobody, From: netip.AddrPortFrom(f.vip, 0)}, f.partner, forgedPort, nil))
			}
			w.delivers("a user's own datagram", f.node(j), w.sends(user, f.public, genuinePort, nil))
		}
	}
	usersGetNothing(lab.Agent, 2)
	w.nft("n2", fmt.Sprintf("table ip service { chain out { type nat hook output priority -100; ip daddr 10.96.0.9 dnat to %s; }; }", theVIP))
	w.drops("a user behind a Service", lab.Agent, 2, rootonly.Refused,
		w.connects(lab.Sender{Host: "n2", UID: lab.Nobody}, netip.MustParseAddr("10.96.0.9"), holderAPIPort))

	for request, want := range map[string]int{
		"GET /status": http.StatusOK, "POST /handover?vip=" + theVIP.String(): http.StatusForbidden, "POST /alone": http.StatusForbidden,
	} {
		if got := w.asks(lab.Nobody, request); !strings.Contains(got, fmt.Sprint("HTTP/1.0 ", want)) {
			t.Errorf("a user's %s gets %q, want %d", request, got, want)
		}
		if got := w.asks(0, request); strings.Contains(got, fmt.Sprint("HTTP/1.0 ", http.StatusForbidden)) {
			t.Errorf("root's %s gets %q", request, got)
		}
	}

	w.must(w.agent(1).Kill())
	w.sh("n1", "nft delete table ip %[1]s; nft delete table ip6 %[1]s", steer.TableName)
	usersGetNothing(lab.Gateway, 1)
}

// asks returns the response of n1's gateway to a local user's request.
func (w *world) asks(uid int, request string) string {
	w.t.Helper()
	conn, err := w.OpenAs(w.t.Context(), lab.Sender{Host: "n1", UID: uid}, "tcp", netip.MustParseAddrPort(lab.GatewayHTTP))
	w.must(err)
	defer conn.Close()
	_, err = fmt.Fprintf(conn, "%s HTTP/1.0\r\nHost: localhost\r\nContent-Length: 0\r\n%s: 1\r\n\r\n", request, server.HandoverHeader)
	w.must(err)
	response, err := io.ReadAll(conn)
	w.must(err)
	return string(response)
}

// A user's own packets to a cloud VIP travel in the segment's packets, which keep the user's socket.
func TestOnlyRootSendsToTheSegment(t *testing.T) {
	t.Parallel()
	repeats(t, "TestOnlyRootUsesSallyportsPorts")
	w := startRelayWorld(t, anchoredCloud(), families)
	w.moveTo(1)
	w.settles()
	user := lab.Sender{Host: "n4", UID: lab.Nobody}
	w.segmentRefuses("a node's user", lab.Agent, 4, w.sends(user, w.NodeIP(1), segment.DefaultPort, nil))
	for _, f := range families {
		// The holder counts the datagram, because no port is open.
		w.watchForgeries().drops("a user's datagram to the VIP", lab.Gateway, 1, "refused_unmatched", w.sends(user, f.vip, 9, nil))
	}
}
