package nexthop

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

// connect returns both ends of a TCP connection from the gateway to an address of the router.
func (b *bench) connect(from netip.Addr, to string) (client, server net.Conn) {
	var listener net.Listener
	ethernet.Must(b.t, b.router.NS.Do(func() (err error) {
		listener, err = net.Listen("tcp", net.JoinHostPort(to, "0"))
		return err
	}))
	defer listener.Close()
	ethernet.Must(b.t, b.gateway.NS.Do(func() (err error) {
		client, err = net.DialTCP("tcp", &net.TCPAddr{IP: from.AsSlice()}, listener.Addr().(*net.TCPAddr))
		return err
	}))
	server, err := listener.Accept()
	ethernet.Must(b.t, err)
	b.t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return client, server
}

// converse sends a byte in each direction before each tick, and returns how many ticks had a problem.
func (b *bench) converse(client, server net.Conn) (problems int) {
	for range 40 {
		for _, ends := range [][2]net.Conn{{client, server}, {server, client}} {
			_, err := ends[0].Write([]byte{0})
			ethernet.Must(b.t, err)
			_, err = io.ReadFull(ends[1], []byte{0})
			ethernet.Must(b.t, err)
		}
		problems += len(b.tick(b.answers))
	}
	return problems
}

func TestRepliesOutrankUnansweredRequests(t *testing.T) {
	withBlock := vip4
	withBlock.Block = netip.MustParsePrefix("192.0.2.64/27")
	besideItsOwnRoute := withBlock
	besideItsOwnRoute.Block = netip.MustParsePrefix("192.0.2.64/26")
	for _, c := range []struct {
		name                             string
		vip                              vip.VIP
		source, router, partner, dropped string
		proves                           bool
	}{
		{"all ARP", vip4, "192.0.2.10", "192.0.2.2", "203.0.113.9", "ether type arp", true},
		{"the VIP's ARP", vip4, "192.0.2.10", "192.0.2.2", "203.0.113.9", "arp saddr ip 192.0.2.10", true},
		{"all NDP", vip6, "2001:db8:2::10", "2001:db8:2::2", "2001:db8:5::9", "icmpv6 type nd-neighbor-solicit", true},
		{"a block's connection", withBlock, "192.0.2.95", "192.0.2.2", "203.0.113.9", "ether type arp", true},
		{"a block's connection, if a route sends as the VIP", besideItsOwnRoute, "192.0.2.95", "192.0.2.2", "203.0.113.9", "ether type arp", false},
		{"the host's own connection", withBlock, "192.0.2.96", "192.0.2.2", "203.0.113.9", "ether type arp", false},
		{"a connection on the link", vip4, "192.0.2.10", "192.0.2.2", "192.0.2.99", "ether type arp", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			b := newBench(t, c.vip, map[bool]string{false: "0.0.0.0/0", true: "::/0"}[c.vip.Addr.Is6()], "ip route add default via "+c.router, func(plan *cluster.Plan) {
				if c.vip.Block == withBlock.Block {
					plan.Routes[0].Sources = cluster.Sources{c.vip.Addr: netip.MustParseAddr("192.0.2.95")}
				}
			})
			b.router.Sh(t, fmt.Sprintf("ip addr add %s dev eth0 nodad", c.partner))
			b.gateway.Sh(t, fmt.Sprintf("ip addr add %s dev eth0 nodad", c.source))
			b.Claim(c.vip)
			client, server := b.connect(netip.MustParseAddr(c.source), c.partner)
			b.drop(c.dropped)
			if problems := b.converse(client, server); (problems == 0) != c.proves || (len(b.Notes()) == 1) != c.proves {
				t.Errorf("%d ticks had a problem, and the notes are %v", problems, b.Notes())
			}
			b.reports(c.router, "answer")
			b.heal()
			b.reports("", "")
			if len(b.trafficProofs) > 0 {
				t.Error("the gateway still samples its traffic")
			}
		})
	}
}

func TestAPortThatDropsOnlyTheVIPIsNoOutageOfItsBlock(t *testing.T) {
	v, inBlock := vip4, netip.MustParseAddr("192.0.2.95")
	v.Block = netip.MustParsePrefix("192.0.2.64/27")
	b := newBench(t, v, "0.0.0.0/0", "ip route add default via 192.0.2.2; ip addr add 192.0.2.95 dev eth0", func(plan *cluster.Plan) {
		plan.Routes = append(plan.Routes, plan.Routes[0])
		plan.Routes[0].Name = "vip"
		plan.Routes[1].Name, plan.Routes[1].Sources = "block", cluster.Sources{v.Addr: inBlock}
		plan.Pods[0].Routes = []int{0, 1}
	})
	b.router.Sh(t, "ip addr add 203.0.113.9 dev eth0")
	b.claim(v)
	client, server := b.connect(inBlock, "203.0.113.9")
	b.drop("arp saddr ip 192.0.2.10")
	b.reports("192.0.2.2", "from 192.0.2.10")
	b.converse(client, server)
	if got := b.Outages(); len(got) != 1 || got[0].Route != "vip" {
		t.Errorf("while the block's connection works, the outages are %+v", got)
	}
	for range 2 * blockProgressLasts {
		b.tick(b.answers)
	}
	if got := b.Outages(); len(got) != 2 {
		t.Errorf("after its last reply, the outages are %+v", got)
	}
}
