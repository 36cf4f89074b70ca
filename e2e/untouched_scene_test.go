package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/netip"

	"github.com/sallyport/sallyport/e2e/lab"
)

// scene is what a seed draws.
type scene struct {
	floating   map[int]netip.Prefix // a further address of each node's eth0
	bystanders []bystander
}

// place is a host of the lab with one of its IPv4 addresses.
type place struct {
	host string
	addr netip.Addr
}

func nodeAt(j int) place        { return place{lab.NodeName(j), lab.OutsideAddr(j)} }
func selectedPodAt(j int) place { return place{selected(j), lab.Nth(lab.PodCIDR(j), 10)} }
func otherPodAt(j int) place    { return place{unselected(j), lab.Nth(lab.PodCIDR(j), 11)} }

// course is the path of a connection.
type course struct {
	from     string
	to       place
	dialled  netip.Addr // if valid, the node DNATs this address to the server's
	redirect bool       // the DNAT is a redirect
	blocked  bool       // nothing arrives without Sallyport
	steered  bool       // a route selects it, so only the answer is compared
}

// courses returns those that pass node j. Node k is another one.
func (s scene) courses(j, k int) []course {
	var (
		node      = nodeAt(j)
		pod       = otherPodAt(j)
		container = place{lab.ContainerName(j), lab.ContainerAddr}
		outside   = place{lab.PartnerHost, lab.PublicAddr}
		floating  = place{node.host, s.floating[j].Addr()}
	)
	return []course{
		{from: node.host, to: outside},
		{from: node.host, to: node},
		{from: node.host, to: nodeAt(k)},
		{from: node.host, to: pod},
		{from: node.host, to: container},
		{from: node.host, to: outside, dialled: lab.PartnerService},
		{from: pod.host, to: outside},
		{from: pod.host, to: node},
		{from: pod.host, to: otherPodAt(k)},
		{from: pod.host, to: outside, dialled: lab.PartnerService},
		{from: pod.host, to: place{node.host, lab.Nth(lab.PodCIDR(j), 1)}, dialled: outside.addr, redirect: true},
		{from: container.host, to: outside},
		{from: container.host, to: floating},
		{from: container.host, to: place{node.host, container.addr.Prev()}, dialled: outside.addr, redirect: true},
		{from: outside.host, to: node},
		{from: outside.host, to: floating},
		{from: outside.host, to: place{node.host, lab.VPNAddr(j)}},
		{from: outside.host, to: container, dialled: node.addr},
		{from: outside.host, to: container, dialled: floating.addr},
		{from: outside.host, to: pod, dialled: node.addr},
		{from: outside.host, to: selectedPodAt(j), dialled: node.addr},
		{from: outside.host, to: container, dialled: theVIP, blocked: true},
		{from: outside.host, to: pod, blocked: true}, // by the FORWARD policy
		{from: unselected(k), to: floating},
		{from: selected(j), to: selectedPodAt(k)},
		{from: selected(k), to: floating, steered: true},
	}
}

// bystander is a connection, and what other software on one node does to it. A zero value does nothing.
type bystander struct {
	course
	node    int
	v6      bool
	network string // tcp or udp
	port    uint16 // the server's; the client has the next one
	closed  bool   // no server listens
	size    int    // of each message

	ctMark, fwmark   uint32
	ctStage, fwStage string // keys of hostStages
	zone             int
	untracked        bool
	rulePriority     int // of an ip rule that leads it through vpn0
}

// The bystanders' ports are above Sallyport's, and below the ephemeral ones.
const (
	firstBystanderPort = 10000
	lastBystanderPort  = 29999
	portsPerScene      = 500
)

func drawOne[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// drawScene draws a bystander for each course, node and address family.
func drawScene(seed uint64, ours reserved) scene {
	r := rand.New(rand.NewPCG(seed, 0))
	s := scene{floating: map[int]netip.Prefix{}}
	for i, n := range r.Perm(twinNodes) {
		s.floating[i+1] = netip.PrefixFrom(lab.Nth(floatingNet, n+1), drawOne(r, 24, 32))
	}
	port := uint16(firstBystanderPort + seed*portsPerScene%(lastBystanderPort+1-firstBystanderPort))
	for j := 1; j <= twinNodes; j++ {
		for _, c := range s.courses(j, (j+r.IntN(twinNodes-1))%twinNodes+1) {
			for _, v6 := range []bool{false, true} {
				b := bystander{course: c, node: j, v6: v6, port: port, network: "tcp", size: drawOne(r, 1, 1200, 1452, 3000)}
				if c.blocked || r.IntN(2) == 0 {
					b.network = "udp"
				}
				if !c.steered {
					b.drawTreatment(r, ours)
				}
				// A large packet in the tunnel would lower the sender's path MTU, which the other bystanders share.
				if c.steered || ours.excuse(b) != "" {
					b.size = 1
				}
				s.bystanders = append(s.bystanders, b)
				port += 2
			}
		}
	}
	return s
}

func (b *bystander) drawTreatment(r *rand.Rand, ours reserved) {
	freeBits := func() uint32 { return r.Uint32() &^ ours.mask }
	anyBits := func() uint32 {
		inUse := drawOne(r, ours.values...)
		return drawOne(r, r.Uint32(), 1<<r.IntN(32), ours.mask, inUse, inUse|freeBits())
	}
	b.closed = !b.blocked && r.IntN(6) == 0
	b.ctMark = drawOne(r, 0, freeBits(), anyBits(), anyBits())
	b.fwmark = drawOne(r, 0, 0, 0, freeBits(), freeBits(), anyBits())
	b.ctStage = drawOne(r, "mangle", "filter", "leaving")
	b.fwStage = drawOne(r, "raw", "mangle", "filter", "leaving")
	if r.IntN(4) == 0 && !b.closed { // an ICMP error would not get the zone
		b.zone = drawOne(r, 1, 1+r.IntN(65535), 65520, reservedByDefault.zone)
	}
	if b.to.host == lab.PartnerHost {
		b.rulePriority = drawOne(r, 0, 0, 1+r.IntN(90), 91+r.IntN(7), 98+r.IntN(32000))
	}
	if b.rulePriority != 0 { // the rule matches the fwmark, which must be set before routing
		b.fwStage = "mangle"
	}
	if b.to.host == lab.NodeName(b.node) && !b.dialled.IsValid() { // NAT and the FORWARD rules need conntrack
		b.untracked = r.IntN(6) == 0
	}
}

// resemblesCallback reports whether the connection goes to a pod of the node without DNAT.
func (b bystander) resemblesCallback() bool {
	return lab.PodCIDR(b.node).Contains(b.to.addr) && !b.dialled.IsValid()
}

// inFamily returns an IPv4 address or its twin.
func (b bystander) inFamily(a netip.Addr) netip.Addr {
	if b.v6 {
		return lab.Twin(a)
	}
	return a
}

func (b bystander) String() string {
	text := fmt.Sprintf("%s from %s to %s at %s, %d bytes", b.network, b.from, b.to.host, netip.AddrPortFrom(b.inFamily(b.to.addr), b.port), b.size)
	add := func(applies bool, format string, args ...any) {
		if applies {
			text += fmt.Sprintf(format, args...)
		}
	}
	add(b.closed, ", closed port")
	add(b.dialled.IsValid(), ", DNAT from %s", b.dialled)
	add(b.ctMark != 0, ", ct mark %#x (%s)", b.ctMark, b.ctStage)
	add(b.fwmark != 0, ", fwmark %#x (%s)", b.fwmark, b.fwStage)
	add(b.zone != 0, ", zone %d", b.zone)
	add(b.untracked, ", untracked")
	add(b.rulePriority != 0, ", ip rule %d", b.rulePriority)
	return fmt.Sprintf("%s, on n%d", text, b.node)
}
