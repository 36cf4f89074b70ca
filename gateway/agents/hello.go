package agents

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/inet"
)

// Each agent periodically sends the holder a "hello", which lists the VIPs that the node's rules have, and their blocks (CIDRs
// of further egress IPs that move with a VIP). Otherwise the holder learns this by pinging each node through the tunnel (Probe).
// It keeps the last hello of each node, and skips the pings that this hello makes unnecessary.

const (
	// hellosPerSecond is the total rate of hellos that a holder aims at. The more nodes there are, the longer each agent waits.
	hellosPerSecond = 80
	// helloLateness allows for a hello that is late, as when its first SYN went to the previous holder.
	helloLateness = 2 * time.Second
	// helloValidFor is how long a hello stays valid after the next one is due. It covers an agent's restart, during which its
	// rules stay.
	helloValidFor = time.Minute
)

// helloEvery returns the time between two hellos of an agent: 10 s for 800 nodes. Welcome.Again keeps it between 5 s and a
// minute. It is rounded down to a multiple of holderapi.HelloEvery, the agents' tick of 5 s.
func helloEvery(nodes int) time.Duration {
	return holderapi.Welcome{AgainSeconds: nodes / hellosPerSecond}.Again().Truncate(holderapi.HelloEvery)
}

// hello is an agent's last report of which of this gateway's VIPs its rules have.
type hello struct {
	expires time.Time             // when expireHellos forgets it
	vips    map[netip.Addr]uint16 // each with the ID (a hash) of its block, or 0 without a block
	// dropFaults has the faults that make the node drop its pods' traffic, by family. They expire at
	// faultsUntil, after two missed hellos. The holder cannot count on the agent to report their end: an agent that restarts
	// after the repair has forgotten that it reported them.
	dropFaults  map[inet.Family]cluster.Faults
	problems    []cluster.Problem // of routes; they expire with dropFaults
	faultsUntil time.Time
}

// Greeted implements holderapi.Nodes. It records an agent's hello, and returns the held VIPs and the time until the next hello.
func (p *Probe) Greeted(from netip.Addr, received holderapi.Hello) (holderapi.Welcome, error) {
	_, snap := p.env.Planned()
	node, err := nodeAt(snap, from)
	if err != nil {
		return holderapi.Welcome{}, err
	}
	interval := helloEvery(len(snap.Nodes))
	h := hello{expires: time.Now().Add(interval + helloValidFor), vips: map[netip.Addr]uint16{}}
	h.dropFaults = map[inet.Family]cluster.Faults{}
	h.faultsUntil = time.Now().Add(2*interval + helloLateness)
	for _, v := range p.env.VIPs {
		if faults := received.Stopped[v.Addr]; faults != 0 { // they keep all of the node's pods from using the VIP
			h.dropFaults[inet.FamilyOf(v.Addr)] |= faults
		}
		if slices.Contains(received.VIPs, v.Addr) {
			h.vips[v.Addr] = received.Blocks.ID(v.Addr)
		}
	}
	h.problems = sanitize(received.Problems)
	p.hellos.Store(node, h)
	return holderapi.Welcome{Held: slices.Collect(maps.Keys(p.env.Held())), AgainSeconds: int(interval.Seconds())}, nil
}

// confirmedByHello reports whether a node's last hello makes the ping for the check q unnecessary. The hello must list q's VIP.
// If q asks whether the node knows that VIP's block, the block's ID in the hello must also be among blockIDs.
func (p *Probe) confirmedByHello(q nodeCheck, blockIDs []uint16) bool {
	last, _ := p.hellos.Load(q.node)
	h, _ := last.(hello)
	block, has := h.vips[q.vip]
	return has && (q.topic != aboutBlock || slices.Contains(blockIDs, block))
}

func (p *Probe) expireHellos() {
	for node, h := range p.hellos.Range {
		if time.Now().After(h.(hello).expires) {
			p.hellos.Delete(node)
		}
	}
}

func nodeAt(snap cluster.Snapshot, addr netip.Addr) (name string, err error) {
	i := slices.IndexFunc(snap.Nodes, func(n cluster.Node) bool { return slices.Contains(n.Addrs, addr) })
	if i < 0 {
		return "", fmt.Errorf("%s is the address of no Node", addr)
	}
	return snap.Nodes[i].Name, nil
}
