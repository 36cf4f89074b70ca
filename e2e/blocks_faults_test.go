package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// restartWithoutBlocks replaces a program by one whose --vip has no block.
func (w *blockWorld) restartWithoutBlocks(role lab.Role, j int) {
	p, err := w.Program(role, j)
	w.must(err)
	w.must(p.Stop())
	blocks := w.Options.Blocks
	w.Options.Blocks = nil
	_, err = w.StartOf(binary, role, j)
	w.Options.Blocks = blocks
	w.must(err)
}

// The agents lose the block before the tenants come, so no rule of an earlier run protects them.
func TestBlockFailsClosedOnAgentsWithoutIt(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{GatewayNodes: []int{1}}, 0)
	for _, j := range []int{1, 3} {
		w.restartWithoutBlocks(lab.Agent, j)
		w.await(w.ready(lab.Agent, j))
	}
	w.addTenants(1000)
	w.await(func() error { return w.steers(1) })
	w.await(func() error { return w.steers(3) })
	w.must(w.gateway(1).Stop()) // or it would trust the agents' last answers for a minute
	w.restartGateway(1)
	for _, f := range families {
		w.says(lab.Gateway, 1, "the agent on Node n1, n3 does not know the block "+w.Options.Blocks[f.vip].String())
		w.sees(selected(2), f.partner, w.lastOfBlock(f.vip))
	}
	for _, tenant := range w.tenants {
		if _, seen, err := w.DialAs(tenant, 5*time.Millisecond); err == nil {
			t.Fatalf("%s has connected as %s", tenant.Name, seen)
		}
	}
	w.prints("trace app.tenant-0 203.0.113.5:8443", "which the agent does not know")
	for _, j := range []int{1, 3} {
		w.must(w.agent(j).Stop())
		_, err := w.StartAgent(j)
		w.must(err)
	}
	w.content(lab.Gateway, 1)
	w.connectTenants()
	w.noLeak()
}

func TestBlockAvoidsAGatewayWithoutIt(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{GatewayArgs: []string{"--timing", "cloud"}}, 40)
	w.must(w.Manifests.WriteRoute("payments", payments))
	w.seenEventually(selected(1), partner, theVIP, w.lastOfBlock(theVIP))
	plain, err := w.StartListening(selected(1), partner)
	w.must(err)
	w.connectTenants()
	for _, lacking := range []int{2, 3} { // one of the two ranks first
		able := 5 - lacking
		w.restartWithoutBlocks(lab.Gateway, lacking)
		for _, j := range []int{1, able} {
			w.says(lab.Gateway, j, "gateway "+lab.NodeName(lacking)+" has no block", "cannot serve some routes")
		}
		w.awaitImpaired(lacking, "block")
		w.allInStep()
		w.inStep(1, lacking)
		w.replicated(able)
		if out, err := w.handOverOf(theVIP, 1, "--to", lab.NodeName(lacking)); !strings.Contains(out, "is impaired (block)") {
			t.Fatalf("a handover to the gateway without the block: %s, %v", out, err)
		}
		w.must(w.gateway(1).Kill())
		for _, f := range families {
			if holder := w.holderOf(f.vip, 2, 3); holder != able {
				t.Fatalf("n%d has taken %s over without its block", holder, f.vip)
			}
		}
		w.tenantsSurvive()
		w.survive([]*lab.Stream{plain})
		w.restartGateway(1)
		w.must(w.gateway(lacking).Stop())
		w.restartGateway(lacking)
		w.moveTo(1)
		w.content(lab.Gateway, 1)
	}
	w.noLeak()
}

func TestBlockThatTheRouterDoesNotDeliverIsAProblem(t *testing.T) {
	inAreaBlocks(t)
	for name, o := range blockKinds {
		t.Run(name, func(t *testing.T) {
			o.Nodes = 2
			o.GatewayNodes = []int{1}
			w := startBlocks(t, o, 2)
			upper := netip.PrefixFrom(lab.Nth(lab.Block, 512), 23)
			w.sh(lab.Router, "ip route add blackhole %s; ip route add blackhole %s", upper, lab.TwinRange(upper))
			for _, f := range families {
				w.says(lab.Gateway, 1, "but not from "+w.lastOfBlock(f.vip).String())
			}
			w.prints("trace "+selected(1)+" 203.0.113.5:8443", "answers a ping from the VIP")
			w.prints("doctor", "answers a ping from the VIP")
			w.sh(lab.Router, "ip route del %s", lab.TwinRange(upper))
			w.sh(lab.Router, "echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all") // a silent router proves nothing
			w.content(lab.Gateway, 1)
		})
	}
}

func TestBlockLeavesASwitchPortThatDropsIt(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{}, 4)
	w.connectTenants()
	w.replicated(2, 3)
	w.sh(lab.Switch, "nft 'add rule bridge lab loss iifname { n1, n2 } ip saddr %s drop; add rule bridge lab loss iifname n1 ip6 saddr %s drop'", lab.Block, lab.TwinRange(lab.Block))
	for _, f := range families {
		w.sees(selected(3), f.partner, w.lastOfBlock(f.vip))
	}
	w.tenantsSurvive()
	w.awaitImpaired(1, "block delivery")
	w.says(lab.Gateway, 1, "when this gateway held the VIP")
	w.noLeak()
}

// The new holder never gets an answer to its pings, but it gets the partner's keepalives during its first tests.
func TestBlockLeavesANewHolderWhosePortDropsIt(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{}, 0)
	for _, f := range families {
		w.sees(selected(3), f.partner, w.lastOfBlock(f.vip))
		c := w.openWaiting([]string{selected(3)}, f.partner)[0]
		w.must(c.server.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: time.Second, Interval: time.Second, Count: 15}))
	}
	w.allInStep()
	w.sh(lab.Switch, "nft 'add rule bridge lab loss iifname n2 ip saddr %s drop; add rule bridge lab loss iifname n2 ip6 saddr %s drop'", lab.Block, lab.TwinRange(lab.Block))
	w.moveTo(2)
	for _, f := range families {
		w.sees(selected(3), f.partner, w.lastOfBlock(f.vip))
	}
	w.awaitImpaired(2, "block delivery")
	w.noLeak()
}

func TestBlockWorksBehindARouterThatFiltersItsPings(t *testing.T) {
	inAreaBlocks(t)
	w := prepareBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, 4)
	w.nft(lab.Router, fmt.Sprintf("table inet acl { chain input { type filter hook input priority 0; ip saddr %s drop; ip6 saddr %s drop; }; }", lab.Block, lab.TwinRange(lab.Block)))
	w.begin()
	for _, f := range families {
		w.awaitNote(lab.Gateway, 1, "a route for "+w.Options.Blocks[f.vip].String(), true)
	}
	for _, f := range families {
		s, err := w.StartStream(selected(2), f.partner, pace)
		w.must(err)
		w.goesOn(s)
	}
	w.awaitNote(lab.Gateway, 1, "only filters pings", false)
	w.nft(lab.Router, "table inet outage { chain forward { type filter hook forward priority 0; drop; }; }")
	for _, f := range families {
		w.awaitNote(lab.Gateway, 1, "a route for "+w.Options.Blocks[f.vip].String(), true)
	}
	if problems := w.status(lab.Gateway, 1).Problems; len(problems) > 0 || strings.Contains(w.gatewayLog(1), "is impaired") {
		t.Errorf("the gateway was impaired, or has the problems %v", problems)
	}
}

// The router has a dead host's MAC for the address, so the switch floods the replies to the holder too.
func TestBlockReportsOneLostAddress(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, BlocksOnLink: true}, 12)
	middle := lab.Nth(lab.Block, 7)
	for _, addr := range []netip.Addr{middle, lab.Twin(middle)} {
		w.sh(lab.Router, "ip neighbour replace %s lladdr %s dev eth0 nud permanent", addr, lab.SpareMAC(9))
		w.says(lab.Gateway, 1, "but not from "+addr.String(), "honours gratuitous ARP")
	}
	w.prints("trace app.tenant-6 203.0.113.5:8443 && echo passed", "passed")
	w.prints("trace app.tenant-6 [2001:db8::cb00:7105]:8443 && echo passed", "passed")
	if v := w.status(lab.Gateway, 1).VIPs[0]; len(v.Impaired) > 0 {
		t.Errorf("one address impairs the holder: %v", v.Impaired)
	}
}

func TestBlockFindsAQuietHostWithItsAddress(t *testing.T) {
	inAreaBlocks(t)
	block := netip.MustParsePrefix("192.0.2.128/27")
	w := prepareBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Blocks: map[netip.Addr]netip.Prefix{theVIP: block, theVIP6: lab.TwinRange(block)}}, 0)
	w.must(w.AddHost("squatter", w.lastOfBlock(theVIP)))
	w.sh(lab.Router, "sysctl -w net.ipv4.icmp_echo_ignore_all=1 net.ipv6.icmp.echo_ignore_all=1")
	w.begin()
	for _, f := range families {
		w.says(lab.Gateway, 1, "also uses "+w.lastOfBlock(f.vip).String())
	}
}

func TestBlockAnswersANeighbourOutsideTheGatewaysSubnets(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, BlocksOnLink: true}, 0)
	w.must(w.AddHost("near", netip.MustParseAddr("192.0.2.99")))
	w.sh("near", "ip address add %s/112 dev eth0 nodad", lab.Twin(lab.Nth(lab.Block, 2000)))
	for range 4 { // the three rounds of announcements resolve the address too
		w.await(func() error {
			_, err := w.Exec("near", "sh", "-c", "ip neighbour flush all; ping -c1 -W0.5 $0; ip neighbour show $0 | grep lladdr", w.lastOfBlock(theVIP6).String())
			return err
		})
	}
}

func TestBlockWithOtherHostsAddressesCutsNobodyOff(t *testing.T) {
	inAreaBlocks(t)
	w := prepareBlocks(t, lab.Options{Nodes: 4, GatewayNodes: []int{1}, Blocks: map[netip.Addr]netip.Prefix{
		theVIP: netip.MustParsePrefix("192.0.2.4/30"), theVIP6: lab.TwinRange(lab.Block),
	}}, 0)
	_, err := w.StartMistyped(lab.Gateway, 1, "192.0.2.4/30", "192.0.2.252/30")
	w.must(err)
	w.logs(lab.Gateway, 1, "the block contains 192.0.2.254")
	await.From(t, w.gateway(1).Done())
	w.begin()
	w.says(lab.Gateway, 1, "overlaps an address of Node n4")
	w.sees(selected(4), partner, w.lastOfBlock(theVIP))
	w.pings(selected(1), lab.OutsideAddr(4))

	w.must(w.AddHost("squatter", w.lastOfBlock(theVIP)))
	w.await(func() error {
		w.sh("squatter", "ip neighbour flush all; ping -c1 -W1 192.0.2.254 || true")
		return w.names(lab.Gateway, "VIP 192.0.2.10: the host with the MAC")()
	})
}

func TestBlockIsWidenedByARollout(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{TwoNetworks: true}, 20)
	w.connectTenants()
	echoes := w.echoes()
	for vip, block := range w.Options.Blocks {
		w.Options.Blocks[vip] = netip.PrefixFrom(block.Addr(), block.Bits()-1)
	}
	for j := 1; j <= 3; j++ {
		w.must(w.gateway(j).Stop())
		w.restartGateway(j)
		w.replicated(1, 2, 3)
		w.tenantsSurvive()
	}
	w.loseNothing(echoes)
	// Of the agents with the narrower block, none is reported beside this one.
	w.restartWithoutBlocks(lab.Agent, 2)
	w.await(w.ready(lab.Agent, 2))
	w.moveTo(3)
	w.says(lab.Gateway, 3, "the agent on Node n2 does not know")
	w.noLeak()
}
