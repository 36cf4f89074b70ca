package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// This file has the steps of `sallyport trace` on the gateway that holds the VIP. A walk turns the facts that agents and gateways
// have reported into the steps of a report:
//   - beginStep names a step and its host. Setting w.name begins another step on the same host.
//   - add records a verdict, what was found, what was expected, and the fix. ok records a step that has passed.
//   - The View of an agent or gateway is what should happen to the packet, according to its cached cluster state.

// gateways finds the VIP's holder, checks the path to the holder, and checks what the holder does with the packet.
func (w *walk) gateways() {
	vip := w.Agent.View.VIP
	w.silentGateways()
	if h, held := w.findHolder(vip); held {
		w.mtu()
		w.holder(h, vip)
	}
}

// silentGateways adds a note for each gateway that did not answer.
func (w *walk) silentGateways() {
	for _, s := range w.Silent {
		if s.Program == "gateway" {
			w.beginStep("gateway", s.Where).add(Note, "it does not answer: "+s.Why, "every gateway answers", "start it, or see its log")
		}
	}
}

// noGatewayAnswered adds the step for the case that no gateway has answered.
func (w *walk) noGatewayAnswered(vip netip.Addr) {
	found := "no gateway answered"
	for _, s := range w.Silent {
		if s.Program == "" { // it is unknown whether a gateway or an agent was at that address
			found += "; " + s.Why
		}
	}
	w.beginStep("holder", "gateways").add(Unknown, found, "one that holds "+vip.String(), "start the gateways"+w.ifPlainHosts(", or query their hosts too with --http ssh://HOST,ssh://HOST"))
}

// findHolder returns the VIP's holder. It returns false unless exactly one gateway answered that it holds the VIP.
func (w *walk) findHolder(vip netip.Addr) (h Gateway, held bool) {
	var holders, configured []Gateway
	for _, g := range w.Gateways {
		if g.Configured {
			configured = append(configured, g)
		}
		if g.Held {
			holders = append(holders, g)
		}
	}
	w.beginStep("holder", "gateways")
	switch {
	case len(w.Gateways) == 0:
		w.noGatewayAnswered(vip)
		return h, false
	// No gateway has the address as a VIP, but it lies in a VIP's block, a CIDR of further egress IPs.
	case len(configured) == 0 && w.Gateways[0].Blocks.VIP(vip) != vip:
		w.notAVIP(vip, w.Gateways[0].Blocks)
		return h, false
	case len(configured) == 0:
		w.add(Wrong, "no gateway is configured to hold "+vip.String(), "one that holds it", "add it to the gateways' --vip, or correct the route's spec.vip")
		return h, false
	case len(holders) == 0:
		if holder := w.silentHolder(configured); holder != "" {
			but := "was not queried"
			cure := "query its host too, with --http ssh://HOST,ssh://HOST"
			if len(w.Silent) > 0 {
				but = "is not among the gateways that answered"
				cure = "check why it does not answer, or " + cure
			}
			found := fmt.Sprintf("%s holds %s according to %s, but %s", holder, vip, configured[0].Name, but)
			w.add(Unknown, found, "an answer from the holder", cure+"; the remaining steps need its answer")
			return h, false
		}
		w.add(Wrong, "no gateway holds "+vip.String()+": "+w.whyNoHolder(configured), "one holder",
			"fix the reported cause: more than half of the gateways must reach each other, and one of them must be eligible")
		return h, false
	case len(holders) > 1:
		w.add(Wrong, fmt.Sprintf("%s and %s hold %s", holders[0].Name, holders[1].Name, vip), "one holder", "run the command again, because a handover takes a moment; if this persists, report a bug")
		return h, false
	}
	h = holders[0]
	what := vip.String()
	if h.Nodes != "" {
		what += ", " + h.Nodes
	}
	w.ok("%s holds %s; %d gateways reach each other, and the quorum is %d", h.Name, what, len(h.Voters), h.Quorum)
	return h, true
}

// notAVIP adds the step for an address that a client or an agent uses as a VIP, but that is only in a VIP's block of egress
// IPs.
func (w *walk) notAVIP(addr netip.Addr, blocks cluster.Blocks) {
	vip := blocks.VIP(addr)
	found := fmt.Sprintf("%s is in the block %s of VIP %s", addr, blocks[vip], vip)
	if w.Question.From.IsValid() {
		w.add(Wrong, found+", which accepts no inbound connections", "a VIP", "put the callbacks into a route with a VIP")
		return
	}
	fix := "give the agent the gateways' release and --vip"
	w.add(Wrong, found+", which the agent does not know", "the same blocks on agents and gateways", fix)
}

// silentHolder returns the name of the holder if all answering gateways agree on one, and that gateway has not answered itself.
// Otherwise it returns "". The holder may be down, or the command may have asked only another host.
func (w *walk) silentHolder(configured []Gateway) string {
	holder := configured[0].Holder
	for _, g := range w.Gateways {
		if g.Name == holder || g.Configured && g.Holder != holder {
			return ""
		}
	}
	return holder
}

// mtu checks that the pod's large packets get through the network to the holder.
func (w *walk) mtu() {
	p := w.Agent.Path
	if p == nil {
		return
	}
	w.beginStep("mtu", w.Agent.Node)
	switch found, cure := p.MTUTooSmall(); {
	case found != "":
		w.add(Wrong, found, fmt.Sprintf("%d bytes pass to %s and back", p.Size, p.To), cure)
	case p.Error != "":
		w.add(Unknown, "the path to "+p.To.String()+" could not be probed: "+p.Error, "an answer to pings", "see the agent's log")
	case p.LargestReturned == 0:
		w.add(Note, "no ping of any size comes back from "+p.To.String(), fmt.Sprintf("%d bytes pass", p.Size), "check the network path, and whether it drops ICMP: the path MTU is unknown")
	default:
		w.ok("packets of %d bytes get to %s and back", p.Size, p.To)
	}
}

// whyNoHolder explains why the VIP has no holder. configured are the gateways that have the VIP in their --vip. The explanation
// comes mainly from the response of the gateway that reaches the most voters.
func (w *walk) whyNoHolder(configured []Gateway) string {
	best := slices.MaxFunc(configured, func(a, b Gateway) int { return len(a.Voters) - len(b.Voters) })
	for _, g := range configured {
		if g.Holder != "" {
			return fmt.Sprintf("%s reports %s as the holder, but that gateway did not confirm it", g.Name, g.Holder)
		}
	}
	// If the VIP's option node= keeps best from holding it, prefer a gateway that may hold it and has a quorum. That one knows
	// more about the cause.
	mayHold := func(g Gateway) bool { return !g.ExcludedByNode && len(g.Voters) >= g.Quorum }
	if i := slices.IndexFunc(configured, mayHold); best.ExcludedByNode && i >= 0 {
		best = configured[i]
	}
	switch {
	case len(best.Voters) < best.Quorum:
		return fmt.Sprintf("%s reaches %d of the %d gateways needed for a quorum", best.Name, len(best.Voters), best.Quorum)
	case best.ExcludedByNode:
		return "it may be held " + best.Nodes + ", and no such gateway is in the quorum"
	case best.WhyIneligible != "":
		return fmt.Sprintf("%s reports: %s", best.Name, best.WhyIneligible)
	}
	return best.Name + " has a quorum, and an election is in progress"
}

// impairments adds a step if the holder knows of problems that harm the VIP's traffic.
func (w *walk) impairments(h Gateway) {
	if len(h.Impairments) > 0 {
		w.beginStep("impaired", h.Node).add(Wrong, firstFew(h.Impairments), "a holder without such a problem",
			"follow the advice in the message; `sallyport status` shows the other gateways' problems")
	}
}

// holder checks the packet's path through the holder h: admission, SNAT, the route to the partner, and the reply's route into
// the tunnel.
func (w *walk) holder(h Gateway, vip netip.Addr) {
	a := w.Agent
	w.beginStep("gateway", h.Node).applied(h.Common)
	w.beginStep("admission", h.Node)
	switch {
	case h.View.Disputed:
		w.add(Wrong, fmt.Sprintf("another pod has address %s, too", a.View.Addr), "an address that only one pod has", disputedAddrFix)
	// Source is set if the route is SNATed to an address of the VIP's block.
	case a.View.Source.IsValid() && h.Blocks.VIP(a.View.Source) != vip:
		w.add(Wrong, fmt.Sprintf("%s is in no block of %s on the holder", a.View.Source, vip), "the same blocks on agents and gateways",
			"give all gateways and agents the same release and --vip")
	// Pool has all VIPs of the route. The agent may have chosen any of them.
	case h.View.Route == "" || h.View.VIP != vip && !slices.Contains(h.View.Pool, vip):
		w.add(Wrong,
			"in the gateway's cluster state, the packet matches "+or(h.View.Route, "no route"), "route "+a.View.Route, "read the gateway's log to see why its cluster state differs from the agent's")
	case h.View.VIP == vip && h.View.Source != a.View.Source:
		w.add(Wrong, "in the gateway's cluster state, the route has "+h.View.EgressIP().String(), a.View.EgressIP().String(), "read the gateway's log to see why its cluster state differs from the agent's")
	}
	// PendingFilter lists the nftables rules and elements that the kernel lacks. Split it, so that those for SNAT get a step of
	// their own.
	isSNAT := func(p netfilter.Pending) bool {
		return strings.Contains(p.Text, "snat") || strings.Contains(p.Text, "SNAT")
	}
	rest, snat := h.Common, h.Common
	rest.PendingFilter = slices.DeleteFunc(slices.Clone(h.PendingFilter), isSNAT)
	snat.PendingFilter = slices.DeleteFunc(slices.Clone(h.PendingFilter), func(p netfilter.Pending) bool { return !isSNAT(p) })
	allowed := fmt.Sprintf("%s to %s from node %s is allowed", a.View.Addr, w.Question.Packet, a.Node)
	w.filter(rest, "admission", "gateway's rules", allowed)
	w.limits(h)
	var missing []string
	for _, p := range snat.PendingFilter {
		missing = append(missing, p.String())
	}
	w.checkPresent("SNAT", missing, fmt.Sprintf("the source is SNATed to %s", a.View.EgressIP()))
	w.address(h, vip)
	if a.Remote.IsValid() && h.TunnelAddr.IsValid() && a.Remote != h.TunnelAddr {
		w.add(Wrong, fmt.Sprintf("the agent on %s tunnels to %s, but the holder accepts the tunnel only at %s",
			a.Node, a.Remote, h.TunnelAddr),
			"one address", "give the agents and the gateways a --vip with the same via=")
	}
	w.name = "way out"
	switch {
	case h.PartnerRouteError != "":
		w.add(Wrong, h.PartnerRouteError, "a route to the destination", "give the gateway's host a route to it")
	case h.PartnerRoute.Device == h.Device:
		w.add(Wrong, "the gateway's host routes the destination into the tunnel",
			"an interface of the host", "find the responsible rule with ip rule and ip route get")
	case h.Interface != "" && h.PartnerRoute.Device != h.Interface:
		found := fmt.Sprintf("the VIP is on %s, but its traffic leaves through %s", h.Interface, h.PartnerRoute.Device)
		w.add(Wrong, found, "the interface of the VIP",
			fmt.Sprintf("give the gateway's host a route to %s through %s, or put the VIP on %s",
				w.Question.Packet.Dst, h.Interface, h.PartnerRoute.Device))
	default:
		w.ok("to %s through %s", w.Question.Packet.Dst, h.PartnerRoute.Device)
	}
	w.checkPresent("reply rule", h.PendingTunnel.Rules, "replies have their ip rule")
	w.device("gateway's tunnel", h.Common)
	w.checkPresent("reply route", h.PendingTunnel.Routes, fmt.Sprintf("the route to %s through the tunnel is present", a.View.Addr))
	w.name = "reply"
	switch {
	case h.KernelRouteError != "":
		w.add(Wrong, h.KernelRouteError, fmt.Sprintf("device %s to %s", h.Device, tunnelEnd(h.ReplyTunnelEnd)), "see the steps above")
	case h.KernelRoute.Device != h.Device || h.KernelRoute.Remote != h.ReplyTunnelEnd:
		w.add(Wrong, fmt.Sprintf("the kernel routes replies by table %d to device %s, tunnel end %s",
			h.KernelRoute.Table, h.KernelRoute.Device, tunnelEnd(h.KernelRoute.Remote)),
			fmt.Sprintf("device %s to %s", h.Device, tunnelEnd(h.ReplyTunnelEnd)), "see the steps above; if they pass, an ip rule of other software comes first: check ip rule")
	default:
		w.ok("replies go through device %s to tunnel end %s", h.KernelRoute.Device, h.KernelRoute.Remote)
	}
	w.nodeProblems(h.Common)
	w.impairments(h)
	w.connections(h, a.View.EgressIP())
	w.readErrors(h.Common)
}

// address checks that the holder has the VIP and that no other host claims it. The fence, the rules that silence a VIP when its
// lease expires, must be open. h.TunnelAddr, the address that nodes tunnel to, is checked in the same way.
func (w *walk) address(h Gateway, vip netip.Addr) {
	w.name = "address"
	for _, addr := range slices.Compact([]netip.Addr{vip, h.TunnelAddr}) {
		switch {
		case !addr.IsValid():
		case !slices.Contains(h.AssignedAddrs, addr):
			w.add(Wrong, fmt.Sprintf("no interface of the holder has %s", addr), "the address on an interface",
				"read the gateway's log to see why the VIP was not claimed, or was removed")
		case h.FenceOpenFor[addr] <= 0:
			w.add(Wrong, fmt.Sprintf("the fence is closed for %s", addr), "open while the lease lasts",
				"see the gateway's log: the holder does not renew its lease")
		default:
			w.ok("%s is on the holder, the fence is open", addr)
		}
	}
	if h.Conflict != "" {
		w.add(Wrong, h.Conflict, "one owner of the VIP", "remove the address from that host")
	}
}
