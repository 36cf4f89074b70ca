package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/netfilter"
)

// gateways finds the VIP's holder, and checks the path to it and what it does with the packet.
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
			w.at("gateway", s.Where).add(Note, "it does not answer: "+s.Why, "every gateway answers", "start it, or see its log")
		}
	}
}

// noGatewayAnswered adds the step that says so.
func (w *walk) noGatewayAnswered(vip netip.Addr) {
	found := "no gateway answered"
	for _, s := range w.Silent {
		if s.Program == "" {
			found += "; " + s.Why
		}
	}
	w.at("holder", "gateways").add(Unknown, found, "one that holds "+vip.String(), "start them, or ask their hosts, too, by --http ssh://HOST,ssh://HOST")
}

// findHolder returns the VIP's holder. It returns false unless exactly one gateway answered that it holds the VIP.
func (w *walk) findHolder(vip netip.Addr) (h Gateway, held bool) {
	var holders, known []Gateway
	for _, g := range w.Gateways {
		if g.Known {
			known = append(known, g)
		}
		if g.Held {
			holders = append(holders, g)
		}
	}
	w.at("holder", "gateways")
	switch {
	case len(w.Gateways) == 0:
		w.noGatewayAnswered(vip)
		return h, false
	case len(known) == 0:
		w.add(Wrong, "no gateway is configured to hold "+vip.String(), "one that holds it", fmt.Sprintf("start the gateways with --vip %s, or correct the route's spec.vip", vip))
		return h, false
	case len(holders) == 0:
		if holder := w.silentHolder(known); holder != "" {
			w.add(Unknown, fmt.Sprintf("%s holds %s by what %s says, and gave no answer itself", holder, vip, known[0].Name), "an answer of who holds it",
				"see why it is silent, or ask its host, too, by --http ssh://HOST; what follows cannot be told without it")
			return h, false
		}
		w.add(Wrong, "nobody holds "+vip.String()+": "+w.whyNoHolder(known), "one holder", "see to what it says: more than half of the gateways must hear each other, and one be able to take it")
		return h, false
	case len(holders) > 1:
		w.add(Wrong, fmt.Sprintf("%s and %s hold %s", holders[0].Name, holders[1].Name, vip), "one holder", "ask again: a hand-over takes a moment; else report it as a bug")
		return h, false
	}
	h = holders[0]
	w.ok("%s holds %s; %d gateways hear each other, %d must", h.Name, vip, len(h.Voters), h.Quorum)
	return h, true
}

// silentHolder returns the holder that all answering gateways name, if that holder gave no answer itself, and otherwise
// "". It may be down, or not have been asked, as when only one host's gateway is asked.
func (w *walk) silentHolder(known []Gateway) string {
	holder := known[0].Holder
	for _, g := range w.Gateways {
		if g.Name == holder || g.Known && g.Holder != holder {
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
	w.at("mtu", w.Agent.Node)
	switch found, cure := p.Narrow(); {
	case found != "":
		w.add(Wrong, found, fmt.Sprintf("%d bytes pass to %s and back", p.Size, p.To), cure)
	case p.Error != "":
		w.add(Unknown, "the way to "+p.To.String()+" could not be probed: "+p.Error, "an answer to pings", "see the agent's log")
	case p.Largest == 0:
		w.add(Note, "no ping of any size comes back from "+p.To.String(), fmt.Sprintf("%d bytes pass", p.Size), "see the network between, and what drops pings on the way: the MTU is not known")
	default:
		w.ok("packets of %d bytes get to %s and back", p.Size, p.To)
	}
}

// whyNoHolder explains why the VIP has no holder, mainly from the answer of the gateway that hears the most voters.
func (w *walk) whyNoHolder(known []Gateway) string {
	best := slices.MaxFunc(known, func(a, b Gateway) int { return len(a.Voters) - len(b.Voters) })
	for _, g := range known {
		if g.Holder != "" {
			return fmt.Sprintf("%s believes that %s does, which did not say so", g.Name, g.Holder)
		}
	}
	switch {
	case len(best.Voters) < best.Quorum:
		return fmt.Sprintf("%s hears %d of the %d gateways that must agree", best.Name, len(best.Voters), best.Quorum)
	case best.Barred != "":
		return fmt.Sprintf("%s says: %s", best.Name, best.Barred)
	}
	return best.Name + " hears enough gateways: they are electing one"
}

func (w *walk) holder(h Gateway, vip netip.Addr) {
	a := w.Agent
	w.at("gateway", h.Node).applied(h.Common)
	w.at("admission", h.Node)
	if h.View.Disputed {
		w.add(Wrong, fmt.Sprintf("another pod has address %s, too", a.View.Addr), "an address that is one pod's", "delete the pod that no longer runs")
	} else if h.View.Route == "" || h.View.VIP != vip {
		w.add(Wrong, "the gateway's own view admits the packet by "+or(h.View.Route, "no route"), "by "+a.View.Route, "see the gateway's log for why its view differs from the agent's")
	}
	isSNAT := func(p netfilter.Pending) bool {
		return strings.Contains(p.Text, "snat") || strings.Contains(p.Text, "SNAT")
	}
	rest, snat := h.Common, h.Common
	rest.Filter = slices.DeleteFunc(slices.Clone(h.Filter), isSNAT)
	snat.Filter = slices.DeleteFunc(slices.Clone(h.Filter), func(p netfilter.Pending) bool { return !isSNAT(p) })
	w.filter(rest, "admission", "gateway's rules", fmt.Sprintf("%s to %s from node %s is admitted", a.View.Addr, w.Question.Packet, a.Node), "every rule of ours is there")
	var missing []string
	for _, p := range snat.Filter {
		missing = append(missing, p.String())
	}
	w.lacking("SNAT", missing, fmt.Sprintf("the source is translated to %s", vip))
	w.address(h, vip)
	w.name = "way out"
	switch {
	case h.NoOutward != "":
		w.add(Wrong, h.NoOutward, "a route to the destination", "give the gateway's host a route to it")
	case h.Outward.Device == h.Device:
		w.add(Wrong, "the gateway's host routes the destination into the tunnel", "an interface of the host", "look for the rule that does it: ip rule, ip route get")
	case h.Interface != "" && h.Outward.Device != h.Interface:
		w.add(Wrong, fmt.Sprintf("what leaves as the VIP, which is on %s, leaves by %s", h.Interface, h.Outward.Device), "the interface of the VIP",
			fmt.Sprintf("give the gateway's host a route to %s by %s, or put the VIP on %s", w.Question.Packet.Dst, h.Interface, h.Outward.Device))
	default:
		w.ok("to %s by %s", w.Question.Packet.Dst, h.Outward.Device)
	}
	w.lacking("reply rule", h.Tunnel.Rules, "replies have their ip rule")
	w.device("gateway's tunnel", h.Common)
	w.lacking("reply route", h.Tunnel.Routes, fmt.Sprintf("the way to %s through the tunnel is there", a.View.Addr))
	w.name = "reply"
	switch {
	case h.NoWay != "":
		w.add(Wrong, h.NoWay, fmt.Sprintf("device %s to %s", h.Device, tunnelEnd(h.Back)), "see the steps above")
	case h.Way.Device != h.Device || h.Way.Remote != h.Back:
		w.add(Wrong, fmt.Sprintf("the kernel sends replies by table %d to device %s, tunnel end %s", h.Way.Table, h.Way.Device, tunnelEnd(h.Way.Remote)),
			fmt.Sprintf("device %s to %s", h.Device, tunnelEnd(h.Back)), "see the steps above; else an ip rule of another program goes first: ip rule shows it")
	default:
		w.ok("replies go by device %s to tunnel end %s", h.Way.Device, h.Way.Remote)
	}
	w.refused(h.Common)
	w.connections(h, vip)
	w.readErrors(h.Common)
}

// address checks that the holder has the VIP with an open fence, and that no other host claims it.
func (w *walk) address(h Gateway, vip netip.Addr) {
	w.name = "address"
	for _, addr := range slices.Compact([]netip.Addr{vip, h.Inside}) {
		switch {
		case !addr.IsValid():
		case !slices.Contains(h.Has, addr):
			w.add(Wrong, fmt.Sprintf("no interface of the holder has %s", addr), "the address on it", "see the gateway's log for why it was not claimed, or who took it away")
		case h.Open[addr] <= 0:
			w.add(Wrong, fmt.Sprintf("the fence is closed for %s", addr), "open while the lease lasts", "see the gateway's log: the holder does not renew its lease")
		default:
			w.ok("%s is on the holder, the fence is open", addr)
		}
	}
	if h.Conflict != "" {
		w.add(Wrong, h.Conflict, "one owner of the VIP", "take the address from that host")
	}
}
