package nexthop

import (
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// A next hop may ignore ARP or NDP requests and still forward packets. So while no next hop of a link answers, the holder samples
// the partners' TCP segments to the VIP. If their acknowledgement numbers advance, packets pass in both directions. A "path" is
// one next hop of one VIP, and a tick is one round of requests. A VIP's "block" is a CIDR of further egress IPs that move with it.

// progressLasts is how long, in ticks, a path counts as working after an acknowledgement has advanced.
const progressLasts = int(2 * time.Second / vip.ProbeTick)

// trustLasts is how long, in ticks, no outage is reported for a path after an acknowledgement has advanced. An outage would turn
// the EgressRoutes' condition Ready false. trustLasts is longer than progressLasts, so that Ready does not flap with sparse
// traffic.
const trustLasts = int(time.Minute / vip.ProbeTick)

// blockProgressLasts is how long, in ticks, a block counts as working after an acknowledgement to one of its addresses has
// advanced. Meanwhile the routes that use the block have no outage, even if the VIP's own packets are dropped. The time is short,
// because the block stops working when the router's neighbour entry for the VIP expires.
const blockProgressLasts = int(8 * time.Second / vip.ProbeTick)

// trafficProof looks for proof that a held VIP's packets pass one link in both directions. It exists only while none of the
// VIP's next hops there answers.
type trafficProof struct {
	sample        *layer2.TCPSampler
	connections   layer2.TCPProgress // tells whether a connection's acknowledgement number advances
	provenFor     int                // ticks left of progressLasts
	trustedFor    int                // ticks left of trustLasts
	blockWorksFor int                // ticks left of blockProgressLasts
	age           int                // ticks since the sampling began
}

// vipLink identifies one VIP on one interface, by the interface's index.
type vipLink struct {
	vip   netip.Addr
	index int
}

// watchTraffic samples the TCP traffic of the VIPs whose next hops do not answer. Only the goroutine of Watch.RunProbes calls it,
// once per tick, so w.trafficProofs needs no lock.
func (w *Watch) watchTraffic(unansweredPaths map[vipLink][]path) {
	for l, t := range w.trafficProofs {
		if unansweredPaths[l] == nil {
			w.closingSamplers.Go(t.sample.Close)
			delete(w.trafficProofs, l)
		}
	}
	for l, paths := range unansweredPaths {
		t := w.trafficProofs[l]
		if t == nil {
			egressIPs := []netip.Prefix{netip.PrefixFrom(l.vip, l.vip.BitLen())}
			if block := paths[0].block; block.IsValid() {
				egressIPs = append(egressIPs, block)
			}
			sample, err := w.cfg.Host.SampleTCP(egressIPs...)
			if err != nil {
				w.cfg.Log.Debug("cannot sample a VIP's traffic", "error", err)
				continue
			}
			t = &trafficProof{sample: sample, connections: layer2.TCPProgress{}}
			w.trafficProofs[l] = t
		}
		t.provenFor = max(0, t.provenFor-1)
		t.trustedFor = max(0, t.trustedFor-1)
		t.blockWorksFor = max(0, t.blockWorksFor-1)
		t.age++
		for _, a := range t.sample.Read() {
			// A segment is proof if it has arrived on this link, may have come through one of the paths, and acknowledges more.
			leadsToSender := func(p path) bool { return p.leadsTo(a.From.Addr()) }
			if a.Index == l.index && slices.ContainsFunc(paths, leadsToSender) && t.connections.Advances(a) {
				// A switch port may pass the block and drop the VIP. So if a route has the VIP itself as its egress IP, a
				// segment to the block is proof only for the block.
				if a.To.Addr() != l.vip && paths[0].usesVIPItself {
					t.blockWorksFor = blockProgressLasts
					continue
				}
				t.provenFor = progressLasts
				// The first acknowledgements may have been in flight when the link failed, so they earn no lasting trust.
				if t.age > progressLasts {
					t.trustedFor = trustLasts
				}
			}
		}
	}
}

// unansweredPaths returns the paths of the held VIPs on those links where no next hop replies. If one next hop of a link
// replies, all sampled traffic may have come through it, and so proves nothing about the others.
func (w *Watch) unansweredPaths() map[vipLink][]path {
	w.mu.Lock()
	defer w.mu.Unlock()
	paths := map[vipLink][]path{}
	var answered []vipLink
	for _, p := range w.paths {
		switch l := (vipLink{p.vip, p.index}); {
		case p.reportOnly: // a partner on the link, whose silence is no fault of this gateway
		// A path counts as unanswered if its next hop has missed a request, and this gateway has the VIP's lease.
		case w.nextHopProbers[p.link].InDoubt(p.Request) && w.cfg.Leased(p.vip):
			paths[l] = append(paths[l], p)
		default:
			answered = append(answered, l)
		}
	}
	for _, l := range answered {
		delete(paths, l)
	}
	return paths
}

// provenByTraffic reports whether connections prove that the path works.
func (w *Watch) provenByTraffic(p path) bool {
	t := w.trafficProofs[vipLink{p.vip, p.index}]
	return t != nil && t.provenFor > 0 && !p.reportOnly
}

// blockWorks reports whether connections from the VIP's block have recently passed the path.
func (w *Watch) blockWorks(p path) bool {
	t := w.trafficProofs[vipLink{p.vip, p.index}]
	return t != nil && t.blockWorksFor > 0
}

// leadsTo reports whether a partner's packets may come through the path: the partner is the next hop, or is not on the link.
func (p path) leadsTo(partner netip.Addr) bool {
	return partner == p.Hop || !slices.ContainsFunc(p.subnets, func(subnet netip.Prefix) bool { return subnet.Contains(partner) })
}
