//go:build vm

package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// These tests follow docs/reference/security.md.

const secretText = "a pod's secret text"

var encryptedVIP = netip.MustParseAddr("198.51.100.10")

// wireGuardEnd is a host with a WireGuard device. The device is named after the host.
type wireGuardEnd struct {
	host, endpoint string
	behind         string // the other ends' AllowedIPs for it
	settings       string // of its section Interface
}

// encryptedWorld has one connection, which must survive, and captures of the links that must not show its text.
type encryptedWorld struct {
	*world
	dir      string
	pod      string
	conn     *net.TCPConn
	echoes   *bufio.Reader
	captures map[string]*lab.Capture // by file
}

func newEncryptedWorld(t *testing.T, o lab.Options, pod string) *encryptedWorld {
	o.IPv4Only = true
	w := &encryptedWorld{world: newWorld(t, o), dir: t.TempDir(), pod: pod, captures: map[string]*lab.Capture{}}
	w.must(w.Manifests.WriteRoute("payments", strings.Replace(payments, theVIP.String(), encryptedVIP.String(), 1)))
	return w
}

func (w *encryptedWorld) wgQuick(verb, host string) {
	w.t.Helper()
	w.run(host, "wg-quick %s %s/wg-%s.conf", verb, w.dir, host)
}

func (w *encryptedWorld) link(ends ...wireGuardEnd) {
	private := map[string]string{}
	peer := map[string]string{}
	for _, e := range ends {
		keys := strings.Fields(w.run(e.host, "key=$(wg genkey); echo $key; echo $key | wg pubkey"))
		private[e.host] = keys[0]
		peer[e.host] = fmt.Sprintf("[Peer]\nPublicKey = %s\nEndpoint = %s:51820\nAllowedIPs = %s\n", keys[1], e.endpoint, e.behind)
	}
	for _, e := range ends {
		text := fmt.Sprintf("[Interface]\nPrivateKey = %s\nListenPort = 51820\n%s\n", private[e.host], e.settings)
		for host, section := range peer {
			if host != e.host {
				text += section
			}
		}
		w.must(os.WriteFile(filepath.Join(w.dir, "wg-"+e.host+".conf"), []byte(text), 0o600))
		w.wgQuick("up", e.host)
		w.t.Cleanup(func() { _, _ = w.Exec(e.host, "ip", "link", "del", "wg-"+e.host) })
	}
}

// guard runs the manual's commands.
func (w *encryptedWorld) guard(host, far string) {
	page, err := os.ReadFile("../docs/reference/security.md")
	w.must(err)
	commands := regexp.MustCompile("(?s)```sh\n(.*?)```").FindSubmatch(page)[1]
	w.run(host, "FAR=%s\n%s", far, strings.ReplaceAll(string(commands), "wg0", "wg-"+host))
}

func (w *encryptedWorld) watch(host string, interfaces ...string) {
	for _, name := range interfaces {
		file := filepath.Join(w.dir, host+"."+name)
		capture, err := w.Capture(host, name, file)
		w.must(err)
		w.captures[file] = capture
	}
}

// open moves the VIP to n1, and opens the connection.
func (w *encryptedWorld) open() {
	(&networksWorld{world: w.world, vips: []netip.Addr{encryptedVIP}}).moveTo(1)
	w.sees(w.pod, partner, encryptedVIP)
	w.watch(lab.PartnerHost, "eth0")
	var err error
	w.conn, err = w.Dial(w.pod, tcpTo(partner), await.Limit)
	w.must(err)
	w.t.Cleanup(func() { _ = w.conn.Close() })
	w.echoes = bufio.NewReader(w.conn)
	_, err = w.echoes.ReadString('\n')
	w.must(err)
	w.talks()
}

// talks sends full-size packets in both directions.
func (w *encryptedWorld) talks() {
	w.t.Helper()
	sent := bytes.Repeat([]byte(secretText), 3000)
	got := make([]byte, len(sent))
	w.must(w.conn.SetDeadline(time.Now().Add(await.Limit)))
	go func() { _, _ = w.conn.Write(sent) }()
	if _, err := io.ReadFull(w.echoes, got); err != nil || !bytes.Equal(got, sent) {
		w.t.Fatalf("the echo differs: %v", err)
	}
}

// isBlockedAt sends while a host's WireGuard is down: with the unreachable route, and then with only the nftables rule.
func (w *encryptedWorld) isBlockedAt(host, far string) {
	send := func() { w.sendDatagram(w.pod, udpTo(partner), []byte(secretText)) }
	send()
	w.run(host, "ip route del unreachable %s", far)
	send()
	w.grows("the count of the guard's drops", 3, func() int { return w.numberAfter(w.run(host, "nft list table ip wireguard"), "counter packets ") }, send)
}

func (w *encryptedWorld) failsOver() {
	w.awaitVIP(2, encryptedVIP, "the holder's connections", func(v status.VIP) bool { return v.Replication != nil && v.Replication.InSync })
	w.must(w.gateway(1).Kill())
	w.holderOf(encryptedVIP, 2, 3)
	w.talks()
}

func (w *encryptedWorld) onlyThePartnerCouldRead() {
	for file, capture := range w.captures {
		_, err := capture.Stop()
		w.must(err)
		frames, err := os.ReadFile(file)
		w.must(err)
		if readable := bytes.Contains(frames, []byte(secretText)); readable != strings.HasPrefix(filepath.Base(file), lab.PartnerHost) {
			w.t.Errorf("the text is readable at %s: %t", filepath.Base(file), readable)
		}
	}
	w.noLeak()
}

func (w *world) notesWireGuard(j int) bool {
	return slices.ContainsFunc(w.diagnose(j).Findings, func(f doctor.Finding) bool { return f.Check == "encryption" })
}

// The nodes' addresses are on a mesh with Tailscale's MTU. n3 only votes, so its pod's traffic always crosses the mesh.
func TestVMNetworkWireGuardMesh(t *testing.T) {
	const mesh = "10.0.0.0/24"
	flag := encryptedVIP.String() + "@eth0,cloud"
	w := newEncryptedWorld(t, lab.Options{
		TwoNetworks: true, GatewayArgs: []string{"--vip", flag, "--vote-only", "n3"}, AgentArgs: []string{"--vip", flag, "--join", "10.0.0.1,10.0.0.2,10.0.0.3"},
	}, selected(3))
	w.Options.VIPs = nil
	w.must(w.Partner.Admit(netip.PrefixFrom(encryptedVIP, 32)))
	w.run(lab.Router, "ip route add %s via %s", encryptedVIP, lab.OutsideAddr(1))
	var ends []wireGuardEnd
	w.eachNode(func(j int, node string) {
		w.run(node, "ip address flush dev eth1; ip address add 172.16.0.%d/24 dev eth1", j)
		w.guard(node, mesh)
		w.guard(node, encryptedVIP.String())
		ends = append(ends, wireGuardEnd{node, fmt.Sprint("172.16.0.", j), fmt.Sprintf("%s/32", w.NodeIP(j)), fmt.Sprintf("Address = %s/24\nMTU = 1280", w.NodeIP(j))})
	})
	w.link(ends...)
	w.watch(lab.Switch, "n1-in", "n2-in", "n3-in", "n3")
	bare := w.countAt(lab.Switch, "udp dport 4793-4794")
	w.begin()
	w.open()
	w.pings(w.pod, partner, "-s", "3000")
	w.run("n3", "ping -c 1 -w 30 %s", encryptedVIP) // the answers to agents take the same path
	w.run("n3", "ip link add wireguard.cali up type bridge")
	if w.notesWireGuard(3) || w.diagnose(3).Errors() {
		t.Errorf("doctor finds %+v", w.diagnose(3).Findings)
	}
	w.content(lab.Gateway, 1)
	w.content(lab.Agent, 3)

	w.run("n3", "ip link set wg-n3 down")
	w.isBlockedAt("n3", mesh)
	w.run("n3", "ip link set wg-n3 up")
	w.talks()
	w.failsOver()
	if n := bare(); n > 0 {
		t.Errorf("the switch has seen %d tunnel packets", n)
	}
	w.onlyThePartnerCouldRead()
}

// The cluster is n4, behind the router edge. The gateways are outside, behind the lab's router. The link wan joins the two.
func TestVMNetworkWireGuardBetweenSites(t *testing.T) {
	const edge, nodes = "edge", "192.0.2.4/32"
	gateways := []int{1, 2, 3}
	w := newEncryptedWorld(t, lab.Options{Nodes: 4, GatewayNodes: gateways, Outside: gateways, DMZ: true, VIPs: []netip.Addr{encryptedVIP}}, selected(4))
	w.must(w.AddHost(edge, lab.OutsideAddr(100)))
	w.run("n4", "ip route add %s via %s", lab.DMZ, lab.OutsideAddr(100))
	w.run(edge, `sysctl -qw net.ipv4.ip_forward=1
		ip link add wan up type veth peer name wan netns %s
		ip address add 172.16.0.1/24 dev wan
		ip route replace default via 172.16.0.2`, w.FullName(lab.Router))
	w.run(lab.Router, "ip link set wan up; ip address add 172.16.0.2/24 dev wan")
	w.guard(edge, lab.DMZ.String())
	w.guard(lab.Router, nodes)
	w.link(wireGuardEnd{edge, "172.16.0.1", nodes, "MTU = 1500"}, wireGuardEnd{lab.Router, "172.16.0.2", lab.DMZ.String(), "MTU = 1500"})
	w.watch(edge, "wan")
	w.begin()
	w.open()
	w.content(lab.Gateway, 1)
	w.content(lab.Agent, 4)

	w.wgQuick("down", edge)
	w.isBlockedAt(edge, lab.DMZ.String())
	w.wgQuick("up", edge)
	w.talks()
	w.failsOver()
	w.onlyThePartnerCouldRead()
}
