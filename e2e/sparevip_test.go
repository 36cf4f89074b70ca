package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

// spareWorld has one spare VIP of each family. The occupant is a host on their network that runs no program.
type spareWorld struct {
	*world
	spares []netip.Addr
}

const occupant = "n4"

func newSpareWorld(t *testing.T) spareWorld {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	spares := []netip.Addr{theVIP.Next(), theVIP6.Next()}
	w := spareWorld{prepareFor(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, VIPs: spares, GatewayArgs: unhurried}, families), spares}
	w.must(w.Annotate(selected(4), ""))
	w.accepts(occupant)
	return w
}

func (w spareWorld) startPrograms() {
	for _, j := range w.Options.GatewayNodes {
		_, errGateway := w.StartGateway(j)
		_, errAgent := w.StartAgent(j)
		w.must(errors.Join(errGateway, errAgent))
	}
	for _, j := range w.Options.GatewayNodes {
		w.await(w.ready(lab.Gateway, j))
		w.await(w.ready(lab.Agent, j))
	}
}

func (w spareWorld) occupy() {
	w.sh(occupant, "%s", addTwins("eth0", netip.PrefixFrom(w.spares[0], 24)))
}

// countFrames counts the frames that arrive at the occupant and match one of the rules.
func (w spareWorld) countFrames(format string, args ...any) func() int {
	rules := strings.ReplaceAll(fmt.Sprintf(format, args...), ";", " counter name seen;")
	w.nft(occupant, "table netdev frames { counter seen { }; chain in { type filter hook ingress device eth0 priority 0; "+rules+" }; }")
	return func() int {
		listing, err := w.Exec(occupant, "nft", "list counter netdev frames seen")
		w.must(err)
		return w.numberAfter(listing, "packets ")
	}
}

func (w spareWorld) areAnnounced(among ...int) {
	for _, vip := range w.spares {
		await.True(w.t, vip.String()+" is on its holder", func() bool {
			listed, _ := w.Exec(lab.NodeName(w.holderOf(vip, among...)), "ip", "address")
			return strings.Contains(listed, vip.String()+"/")
		})
	}
}

func (w spareWorld) areWithheld(among ...int) {
	for _, vip := range w.spares {
		holder := w.holderOf(vip, among...)
		w.says(lab.Gateway, holder, vip.String(), "remove it from the list")
		for _, p := range w.status(lab.Gateway, holder).Problems {
			if p.Object.Name == vip.String() && strings.Contains(p.Message, "from that host") {
				w.t.Errorf("status blames the neighbour: %s", p)
			}
		}
	}
	w.connectsInBothFamilies(lab.Router, w.spares[0])
}

func (w spareWorld) handOverSpares() {
	for _, vip := range w.spares {
		w.await(func() error {
			_, err := w.handOverOf(vip, w.holderOf(vip))
			return err
		})
	}
}

func TestASpareVIPLeavesANeighbourItsAddress(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	claims := w.countFrames("arp saddr ip %s; ip6 saddr %s;", w.spares[0], w.spares[1])
	staysSilent := func(among ...int) {
		await.True(t, "the holder has probed", func() bool {
			return claims() > 0 || len(w.status(lab.Gateway, w.holderOf(w.spares[0], among...)).Problems) > 0
		})
		if claims() > 0 {
			t.Fatal("a gateway has announced the neighbour's address")
		}
		w.areWithheld(among...)
	}
	w.startPrograms()
	staysSilent()
	for _, j := range w.Options.GatewayNodes {
		for _, from := range []string{lab.NodeName(j), selected(j), unselected(j)} {
			w.connectsInBothFamilies(from, w.spares[0])
		}
	}
	w.handOverSpares()
	staysSilent()
	dead := w.holderOf(w.spares[0])
	left := others(w.Options.GatewayNodes, dead)
	w.must(w.gateway(dead).Kill())
	staysSilent(left...)

	w.sh(occupant, "ip address del %s/24 dev eth0; ip address del %s/120 dev eth0", w.spares[0], w.spares[1])
	for _, vip := range w.spares {
		await.True(t, "a note replaces the problem", func() bool {
			s := w.status(lab.Gateway, w.holderOf(vip, left...))
			return strings.Contains(fmt.Sprint(s.Notes), "may be rebooting") && !strings.Contains(fmt.Sprint(s.Problems), "from the list")
		})
	}
	if claims() > 0 {
		t.Fatal("a gateway has announced the address of a neighbour that may be rebooting")
	}
	w.payAs(w.spares...)
	w.areAnnounced(left...)
	for i, f := range families {
		w.seenEventually(selected(1), f.partner, w.spares[i], f.vip)
	}
}

func TestASpareVIPYieldsToANeighbourThatBootsLater(t *testing.T) {
	w := newSpareWorld(t)
	// The router answers all ARP requests, as in a private VLAN.
	w.sh(lab.Router, "sysctl -qw net.ipv4.conf.eth0.proxy_arp_pvlan=1")
	w.startPrograms()
	w.areAnnounced()
	w.sh(lab.Router, "sysctl -qw net.ipv4.conf.eth0.proxy_arp_pvlan=0")
	w.handOverSpares()
	w.areAnnounced()
	w.ExpectRivals()
	w.occupy()
	w.sh(occupant, "ip neigh flush all; ping -c1 -W1 -I %s %s; ping -c1 -W1 -I %s %s; true", w.spares[0], families[0].node(254), w.spares[1], families[1].node(254))
	w.areWithheld()
	log, err := os.ReadFile(w.gateway(w.holderOf(w.spares[0])).Log)
	w.must(err)
	for _, alarm := range []string{"other software removed", "cannot claim", `"announced":true`} {
		if strings.Contains(string(log), alarm) {
			t.Errorf("the holder logs %q", alarm)
		}
	}
}

// A probe would find the occupant, so a VIP that is announced beside it has not waited for one.
func TestAVIPInUseIsNoSpareVIP(t *testing.T) {
	w := newSpareWorld(t)
	w.payAs(w.spares...)
	w.startPrograms()
	var conns []*net.TCPConn
	for i, f := range families {
		w.seenEventually(selected(1), f.partner, w.spares[i])
		c, err := w.Dial(selected(1), tcpTo(f.partner), 0)
		w.must(err)
		w.must(c.SetKeepAlive(false))
		t.Cleanup(func() { c.Close() })
		w.transfer(c, c, 1000)
		conns = append(conns, c)
	}
	w.ExpectRivals()
	w.occupy()
	w.handOverSpares()
	w.areAnnounced()

	w.payAs(theVIP, theVIP6) // the connections keep their VIPs
	for _, j := range w.Options.GatewayNodes {
		await.True(t, "no route has the VIP", func() bool {
			s := w.status(lab.Gateway, j)
			return s.VIP(w.spares[0]).Free
		})
	}
	w.handOverSpares()
	w.areAnnounced()

	for _, c := range conns { // nothing repeats the reset below, so the node's neighbour entry must not name the occupant
		w.transfer(c, c, 1000)
	}
	for _, spare := range w.spares { // the occupant's last answer must not be what makes the holder look again
		w.awaitVIP(w.holderOf(spare), spare, "probed", func(v status.VIP) bool { return time.Since(v.Since) > 2*vip.ProbeAfter })
	}
	for _, c := range conns {
		w.must(errors.Join(c.SetLinger(0), c.Close()))
	}
	w.areWithheld()
}

func TestASpareVIPStaysWithANeighbourThatAnswersOnlyProbes(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	w.nft(occupant, fmt.Sprintf("table arp picky { chain in { type filter hook input priority 0; arp daddr ip %s arp saddr ip != 0.0.0.0 drop; }; }", w.spares[0]))
	requests := w.countFrames("arp daddr ip %s arp saddr ip != 0.0.0.0;", w.spares[0])
	w.startPrograms()
	await.True(t, "a round of three ordinary requests is over", func() bool { return requests() > 3 })
	w.says(lab.Gateway, w.holderOf(w.spares[0]), w.spares[0].String(), "remove it from the list")
}

func TestASpareVIPStaysWithANeighbourThatIgnoresUnicastARP(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	w.nft(occupant, "table arp picky { chain in { type filter hook input priority 0; arp operation request meta pkttype host drop; }; }")
	w.startPrograms()
	w.says(lab.Gateway, w.holderOf(w.spares[0]), w.spares[0].String(), "remove it from the list")
}

func TestARouteLeavesANeighbourItsAddress(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	// MetalLB has the address on no interface, and so hears only the solicitations to its multicast group.
	w.nft(occupant, fmt.Sprintf("table ip6 picky { chain in { type filter hook input priority 0; "+
		"ip6 saddr fe80::/10 ip6 daddr %s icmpv6 type nd-neighbor-solicit drop; }; }", w.spares[1]))
	claims := w.countFrames("arp saddr ip %s; ip6 saddr %s;", w.spares[0], w.spares[1])
	w.payAs(w.spares...)
	w.startPrograms()
	for range 2 {
		for _, vip := range w.spares {
			for _, j := range append([]int{w.holderOf(vip)}, w.Options.GatewayNodes...) {
				w.says(lab.Gateway, j, vip.String(), "give its routes another VIP")
			}
		}
		w.connectsInBothFamilies(lab.Router, w.spares[0])
		w.handOverSpares()
	}
	if claims() > 0 {
		t.Fatal("a gateway has announced the neighbour's address")
	}
	w.sh(occupant, "ip address del %s/24 dev eth0; ip address del %s/120 dev eth0", w.spares[0], w.spares[1])
	for i, f := range families {
		w.seenEventually(selected(1), f.partner, w.spares[i])
	}
	for _, j := range w.Options.GatewayNodes {
		await.True(t, "the report has ended", func() bool {
			return !strings.Contains(fmt.Sprint(w.status(lab.Gateway, j).Problems), "give its routes another VIP")
		})
	}
}

func TestADeafHolderLeavesANeighbourItsAddress(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	w.payAs(w.spares...)
	w.startPrograms()
	holder := w.holderOf(w.spares[0])
	w.says(lab.Gateway, holder, w.spares[0].String(), "give its routes another VIP")
	claims := w.countFrames("arp saddr ip %s;", w.spares[0])
	w.nft(lab.Switch, fmt.Sprintf("table bridge deaf { chain forward { type filter hook forward priority 0; oifname %s arp saddr ip { %s, 192.0.2.254 } drop; }; }", lab.NodeName(holder), w.spares[0]))
	for end := time.Now().Add(vip.RecheckEvery + 3*time.Second); time.Now().Before(end); time.Sleep(pace) {
		if claims() > 0 {
			t.Fatal("a gateway has announced the neighbour's address")
		}
	}
}

func TestARoutersProxyDoesNotStopARoute(t *testing.T) {
	w := newSpareWorld(t)
	w.sh(lab.Router, "sysctl -qw net.ipv6.conf.eth0.proxy_ndp=1 net.ipv6.neigh.eth0.proxy_delay=0; ip -6 neigh add proxy %s dev eth0", w.spares[1])
	w.payAs(w.spares...)
	w.startPrograms()
	w.areAnnounced()
}

// The switch suppresses ARP and NDP, as in EVPN. Its cache still names the neighbour, which has given the addresses up.
func TestASwitchsCacheWithholdsNoVIP(t *testing.T) {
	w := newSpareWorld(t)
	w.sh(lab.Switch, "bridge link set dev %s neigh_suppress on", occupant)
	bridge := "$(ip -o link show " + occupant + " | sed 's/.* master //; s/ .*//')"
	w.sh(lab.Switch, "sysctl -qw net.ipv6.conf.%s.disable_ipv6=0", bridge)
	for _, vip := range w.spares {
		w.sh(lab.Switch, "ip neigh replace %s lladdr %s dev %s nud permanent", vip, w.macOf(occupant, "eth0"), bridge)
	}
	w.payAs(w.spares...)
	w.startPrograms()
	w.areAnnounced()
}

func TestARouteLeavesItsAddressToANeighbourThatAnswersOnlyPings(t *testing.T) {
	w := newSpareWorld(t)
	w.occupy()
	w.nft(occupant, fmt.Sprintf("table arp picky { chain in { type filter hook input priority 0; "+
		"arp operation request arp daddr ip %s meta pkttype host drop; }; }", w.spares[0]))
	claims := w.countFrames("arp saddr ip %s;", w.spares[0])
	w.payAs(w.spares...)
	w.startPrograms()
	w.says(lab.Gateway, w.holderOf(w.spares[0]), w.spares[0].String(), "give its routes another VIP")
	if n := claims(); n > 0 {
		t.Errorf("the gateways have sent %d frames from the neighbour's address", n)
	}
}
