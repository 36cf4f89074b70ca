package trace

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect/doctor"
)

// connections checks the pod's existing connections.
func (w *walk) connections(h Gateway, vip netip.Addr) {
	w.at("connections", w.Agent.Node)
	old := slices.IndexFunc(w.Agent.Connections, func(c Connection) bool { return c.Mark != w.Agent.Mark })
	switch {
	case old < 0:
	case w.Agent.IPVS && w.Dialled != (cluster.Packet{}):
		w.add(Wrong, fmt.Sprintf("the one from port %d leaves as its node: kube-proxy's mode ipvs leads Services behind our rules", w.Agent.Connections[old].From.Port()),
			vip.String(), doctor.PastIPVS)
	default:
		w.add(Note, fmt.Sprintf("the one from port %d was begun another way", w.Agent.Connections[old].From.Port()),
			"new ones leave by "+vip.String(), "have the application connect again: a connection keeps the way it was born with")
	}
	var unanswered []netip.AddrPort // that went into the tunnel as they should
	back := false
	for _, c := range w.Agent.Connections {
		switch {
		case c.Mark != w.Agent.Mark:
		case c.As.Addr() != w.Agent.View.Addr:
			w.add(Wrong, fmt.Sprintf("the one from port %d goes into the tunnel as %s", c.From.Port(), c.As), w.Agent.View.Addr.String(),
				"another program translates it on the pod's node: sallyport doctor names it")
		case c.Answered:
			back = true
		default:
			unanswered = append(unanswered, c.As)
		}
	}
	if !back && len(h.Errors) == 0 {
		w.lostInTunnel(h, unanswered)
	}
	w.where = h.Node
	answered := 0
	for _, c := range h.Connections {
		if c.Answered {
			answered++
		}
		if c.As.Addr() != vip {
			w.add(Wrong, fmt.Sprintf("the one from port %d leaves as %s", c.From.Port(), c.As), vip.String(), "another translation on the gateway's host goes first: sallyport doctor names it")
		}
	}
	switch n := len(h.Connections); {
	case n > 0 && answered == 0:
		w.add(Note, fmt.Sprintf("%d left as %s, none was answered", n, vip), "answers", "the partner, or a firewall on the way, does not let "+vip.String()+" in")
	case n > 0:
		w.ok("%d left as %s, %d were answered", n, vip, answered)
	}
}

// lostInTunnel checks for packets that enter the tunnel at one end and do not come out at the other. Neither end can
// detect that alone.
func (w *walk) lostInTunnel(h Gateway, unanswered []netip.AddrPort) {
	node, to := w.Agent.Node, w.Agent.Remote
	from, at := node, to.String()
	var found string
	switch {
	case len(h.Connections) == 0 && len(unanswered) > 0:
		found = fmt.Sprintf("%d went into the tunnel to %s, and none came out of it", len(unanswered), to)
	case len(h.Connections) == 0 && w.Agent.Path != nil && w.Agent.Path.Largest == 0 && w.Agent.Path.Error == "":
		found = fmt.Sprintf("there is none that is answered, and no ping of any size comes back from %s", to)
	case slices.ContainsFunc(h.Connections, func(c Connection) bool { return c.Answered && slices.Contains(unanswered, c.From) }):
		found, from, at = "answers went into the tunnel to "+tunnelEnd(h.Back)+", and none came out of it", h.Node, node
	default:
		return
	}
	w.add(Wrong, found, "what goes into the tunnel comes out of it",
		fmt.Sprintf("let the tunnel's UDP port, by itself 4793, pass from %s to %s: "+
			"in the firewalls of both hosts and of the network, which must carry the VIP, too; then have the pod connect again", from, at))
}
