package blocks

// This file detects a network that drops a held VIP's IP packets although its ARP works, as a switch port with IP Source Guard
// does. Package nexthop probes the routers by ARP, and so sees no fault. The holder therefore pings the routers from each VIP. A
// ping from the host's own address shows whether a router replies to pings at all. The same test exists for a VIP's block, a CIDR
// of further egress IPs that moves with it, and both use the type deliveryTest.
//
// A VIP is "in doubt" while its routers reply to the host's pings, but not to the VIP's. That alone is no fault, because a router
// may merely filter those pings. It becomes a fault of this gateway (deliveryTest.isGatewayFault) if the VIP's real traffic
// gets no reply either. Three signs show that the VIP works in spite of the lost pings:
//   - The router answers a UDP datagram from the VIP with an ICMP error, as at the end of a traceroute.
//   - A TCP connection of the VIP makes progress: the partner acknowledges new data. The pings then count as "filtered", and their
//     loss proves nothing from then on.
//   - A partner replies. That is weaker evidence, and counts only until the next segment that gets no reply.
//
// nftables rules count the sent packets and the replies, but only for a VIP in doubt. So a healthy VIP's packets pass no further
// rule. A TCP segment counts as a reply only if it differs from the connection's last one, because a partner's retransmissions
// and keepalives continue even while the switch port drops the VIP's packets.
//
// VIPs that move by BGP or by a cloud's API (VIP.Routed) are not tested. Their replies may come through another gateway, or not
// at all from a first hop.

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// pauseBetweenVIPs keeps the pings of many VIPs below a router's rate limit.
const pauseBetweenVIPs = 50 * time.Millisecond

// vipWatch is what the tests of one VIP remember.
type vipWatch struct {
	progress      progressWatch // samples the VIP's incoming TCP segments
	routerIfindex int           // of the router's interface
	sawProgress   bool          // a connection has made progress since the last test
	// lastSegments has the last sampled segment of each connection. newSegments counts those that differed from their
	// connection's previous one, and so count as replies.
	lastSegments map[[2]netip.AddrPort]layer2.Acknowledgement
	newSegments  uint64
}

// maxSampled bounds the connections that a vipWatch remembers.
const maxSampled = 10000

// readSegments takes in the segments that have arrived for the VIP. It ignores those that did not come in by the router's
// interface, such as the segments from the agent on this host.
func (v *vipWatch) readSegments() {
	if v.lastSegments == nil || len(v.lastSegments) > maxSampled {
		v.lastSegments = map[[2]netip.AddrPort]layer2.Acknowledgement{}
	}
	for _, a := range v.progress.read() {
		if a.Index != v.routerIfindex {
			continue
		}
		v.sawProgress = v.progress.connections.Advances(a) || v.sawProgress
		connection := [2]netip.AddrPort{a.From, a.To}
		if before, known := v.lastSegments[connection]; known && a != before {
			v.newSegments++
		}
		v.lastSegments[connection] = a
	}
}

func (v *vipWatch) stop() {
	v.progress.stop()
	v.lastSegments = nil
	v.sawProgress = false
}

// inDoubt reports whether the VIP is in doubt after this test, so that its traffic must be counted: all its pings were lost, and
// the router is not known to merely filter them.
func (t deliveryTest) inDoubt() bool { return t.allLost && !t.routerFiltersPings }

// watchVIPs tests the held VIPs that routes use, until the context ends.
func (w *Watch) watchVIPs(ctx context.Context) {
	watches := make([]vipWatch, len(w.env.VIPs))
	reconcile.Every(ctx, pingRoutersEvery, func(ctx context.Context) {
		var tests sync.WaitGroup
		defer tests.Wait()
		var pause time.Duration
		plan := w.env.Plan()
		for i, v := range w.env.VIPs {
			used := !v.Routed && slices.ContainsFunc(plan.Routes, func(r cluster.PlannedRoute) bool { return usesVIPAsSource(r, v.Addr) })
			if used && w.env.Fence.IsOpen(v.Addr) { // the fence is open while this gateway has the VIP's lease
				time.Sleep(pause)
				pause = pauseBetweenVIPs
				tests.Go(func() { w.testVIP(ctx, v.Addr, &watches[i]) })
				continue
			}
			watches[i].stop()
			// The VIP is unused, or not held here. Forget its last result, unless that is a fault of this gateway
			// (isGatewayFault). A fault is kept for vip.RefusalLasts after the VIP has left: only a holder can repeat the test,
			// and a gateway that forgot at once would get the VIP back.
			if last := w.vipTests.last(v.Addr); !used || !last.isGatewayFault || time.Since(last.at) > vip.RefusalLasts {
				w.recordVIPTest(v.Addr, deliveryTest{})
			}
		}
	})
	for i := range watches {
		watches[i].stop()
	}
}

// usesVIPAsSource reports whether the route's packets have the VIP as their source, and not an address of its block.
func usesVIPAsSource(r cluster.PlannedRoute, addr netip.Addr) bool {
	return slices.Contains(r.VIPs, addr) && !r.Sources[addr].IsValid()
}

func (w *Watch) testVIP(ctx context.Context, addr netip.Addr, watch *vipWatch) {
	t := w.pingFromVIP(ctx, addr, watch)
	t.routerFiltersPings = t.allLost && watch.sawProgress
	// All gateways should know whether routers reply to this VIP's pings, so the election replicates that as the VIP's Reach. It
	// is Answered if a router is known to reply, and otherwise Announced. Update it from this test.
	switch reach := w.env.State(addr).Reach; {
	case reach == election.Announced && t.passed:
		w.env.Owner.SetReach(addr, election.Answered)
	case reach == election.Answered && t.routerFiltersPings:
		w.env.Owner.SetReach(addr, election.Announced)
	}
	t.routerAnsweredVIP = w.env.State(addr).Reach == election.Answered
	if w.env.Fence.IsOpen(addr) { // otherwise a handover has cut the test short
		w.recordVIPTest(addr, t)
	}
	if !w.vipTests.last(addr).inDoubt() {
		watch.stop()
	} else if err := watch.progress.start(w.env.Host, netip.PrefixFrom(addr, addr.BitLen())); err != nil {
		w.env.Log.Debug("cannot sample a VIP's traffic", "vip", addr, "error", err)
	}
}

// pingFromVIP pings the routers from the VIP. In the result, passed is true if a router answers the VIP, and allLost is true if
// a router answers the host and none answers the VIP. The result also has the VIP's traffic counters from before and after the
// pings.
func (w *Watch) pingFromVIP(ctx context.Context, addr netip.Addr, watch *vipWatch) (t deliveryTest) {
	before, err := w.vipTraffic(ctx, addr, watch)
	if err != nil {
		return deliveryTest{} // no result; the status reports the error
	}
	for _, router := range w.nextHops.RoutersWithOwnAddr(addr) {
		if lost, err := w.env.Host.UnansweredPings(router.Hop, []netip.Addr{addr}, routerTimeout); err == nil && len(lost) == 0 {
			return deliveryTest{passed: true}
		}
		// This router has not answered the VIP. unansweredSources pings it again, from the VIP and from the host's own address
		// (router.Own). If only the VIP's ping is lost, try UDP. If that fails too, set allLost. The remaining routers then get
		// just the ping above.
		if !t.allLost && len(w.unansweredSources(ctx, router.Hop, addr, router.Own, []netip.Addr{addr})) > 0 {
			if w.env.Host.ElicitsICMPError(router.Hop, addr, routerTimeout) {
				return deliveryTest{passed: true}
			}
			t = deliveryTest{at: time.Now(), router: router.Router, lost: addr, allLost: true, before: before}
			watch.routerIfindex = router.Index
		}
	}
	if t.after, err = w.vipTraffic(ctx, addr, watch); err != nil {
		return deliveryTest{}
	}
	return t
}

// vipTraffic reads the VIP's traffic counters. They exist only if the last test has left the VIP in doubt. Otherwise it returns
// zeroes, which is where new counters will start.
func (w *Watch) vipTraffic(ctx context.Context, addr netip.Addr, watch *vipWatch) (traffic, error) {
	if !w.vipTests.last(addr).inDoubt() {
		watch.newSegments = 0
		return traffic{}, nil
	}
	t, err := w.traffic(ctx, ofVIP, addr)
	watch.readSegments()
	t.replies += watch.newSegments
	return t, err
}

// recordVIPTest records a test. If the VIP has come into doubt or left it, Reapply rewrites the counting rules. If a fault has
// begun or ended, Reassess updates this gateway's health in the election.
func (w *Watch) recordVIPTest(addr netip.Addr, t deliveryTest) {
	last := w.vipTests.last(addr)
	w.vipTests.record(addr, t)
	t = w.vipTests.last(addr)
	if t.inDoubt() != last.inDoubt() {
		w.env.Reapply()
	}
	if t.isGatewayFault != last.isGatewayFault {
		w.env.Reassess()
	}
}

// vipCounterRules returns the rules for the VIPs in doubt. in counts the replies, and out counts the sent packets that need one:
//   - A SYN always counts.
//   - A keepalive never counts. It goes unanswered on a healthy site too, after a firewall has forgotten an idle connection.
//   - Data can go unanswered for the same reason. So it counts only if a router has answered the VIP's pings before, on any
//     gateway. The same holds for the datagrams of UDP flows that have had a reply.
func (w *Watch) vipCounterRules(family inet.Family) (out, in []nf.Rule) {
	zone := w.env.SNAT.Zone
	for _, v := range w.env.VIPs {
		t := w.vipTests.last(v.Addr)
		if !family.Has(v.Addr) || !t.inDoubt() {
			continue
		}
		sent, replies := counterNames(ofVIP, v.Addr)
		segment := nf.Match{Src: v.Addr, Zone: zone, Direction: nf.Original, Protocol: nf.Protocols{"tcp"}, NotReset: true}
		syn := segment
		syn.SYN = true
		out = append(out, nf.Rule{Match: syn, Count: sent})
		if t.routerAnsweredVIP {
			segment.Data = true
			datagram := nf.Match{Src: v.Addr, Zone: zone, Direction: nf.Original, Protocol: nf.Protocols{"udp"}, State: nf.Established}
			out = append(out, nf.Rule{Match: segment, Count: sent}, nf.Rule{Match: datagram, Count: sent})
		}
		in = append(in,
			nf.Rule{
				Match: nf.Match{Dst: v.Addr, Zone: zone, Direction: nf.Reply, Protocol: nf.Protocols{"tcp"}, SYN: true},
				Count: replies,
			},
			// vipWatch.readSegments judges the other TCP segments, except for resets.
			nf.Rule{Match: nf.Match{Dst: v.Addr, Protocol: nf.Protocols{"tcp"}, NotReset: true}, Action: nf.Return{}},
			nf.Rule{Match: nf.Match{Dst: v.Addr, Zone: zone, Direction: nf.Reply}, Count: replies})
	}
	return out, in
}

func (w *Watch) vipProblems() (problems []cluster.Problem) {
	for _, v := range w.env.VIPs {
		t := w.vipTests.last(v.Addr)
		if !t.isGatewayFault {
			continue
		}
		message := fmt.Sprintf("the router %s answers a ping from this host, but not from %s, whose connections get no replies either: "+
			"allow that address on this gateway's switch port (IP Source Guard, port ACL) and in the router's filters, or clear the router's frozen ARP entry", t.router, v.Addr)
		if v.LacksSubnet(w.env.Owner.Interfaces()) {
			message += "; the VIP is in no subnet of " + v.Interface + ", so add node= to it if only other gateways are on its network"
		}
		if !w.env.Fence.IsOpen(v.Addr) {
			message += lastTested
		}
		problems = append(problems, cluster.SwitchPortRefusesVIP.On(cluster.KindVIP.Named(v.Addr.String()),
			message).Harming(v.Addr))
	}
	return problems
}

// vipOutages returns the outages of the routes whose VIP gets no replies.
func (w *Watch) vipOutages() (outages []cluster.Outage) {
	for _, p := range w.vipProblems() {
		for _, r := range w.env.Plan().Routes {
			if usesVIPAsSource(r, p.Harm.To.Addr()) {
				outages = append(outages, cluster.Outage{Harm: p.Harm, Route: r.Name, Cause: p.Message})
			}
		}
	}
	return outages
}
