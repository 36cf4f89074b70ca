package trace

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// This file has the step of `sallyport trace` that compares the pod's conntrack entries on its node with those on the VIP's
// holder. These names recur:
//
//   - h is the holder's answer, and w.Agent that of the agent on the pod's node.
//   - w.Agent.Mark is the ct mark of a connection through the VIP. A connection with that mark is "steered".
//   - w.Agent.View.Addr is the pod's address, and a Connection's Translated is its source after SNAT.
//   - w.ok reports a passed check. w.add takes a verdict, what was found, what was expected, and how to fix it.
//   - w.where is the node that the next results are about.
//   - w.Dialled is the Service's address, if the pod connects to a Service.

// connections checks the pod's existing connections.
func (w *walk) connections(h Gateway, vip netip.Addr) {
	w.beginStep("connections", w.Agent.Node)
	unsteered := slices.IndexFunc(w.Agent.Connections, func(c Connection) bool { return c.Mark != w.Agent.Mark })
	switch {
	case unsteered < 0: // all connections are steered
	case w.Agent.IPVS && w.Dialled != (cluster.Packet{}):
		w.add(Wrong, fmt.Sprintf("the connection from port %d is not steered: kube-proxy in IPVS mode applies Service DNAT after Sallyport's rules", w.Agent.Connections[unsteered].From.Port()),
			vip.String(), cluster.KubeProxyIPVS.Fix)
	default:
		w.add(Note, fmt.Sprintf("the connection from port %d was opened before this route applied",
			w.Agent.Connections[unsteered].From.Port()),
			"new connections use "+vip.String(), "wait: the agent ends it after about 20 s; with failClosed: false, make the application reconnect")
	}
	var unanswered []netip.AddrPort // connections that entered the tunnel correctly, but got no reply
	gotReply := false
	for _, c := range w.Agent.Connections {
		switch {
		case c.Mark != w.Agent.Mark:
		case c.Translated.Addr() != w.Agent.View.Addr:
			wrongSource := fmt.Sprintf("the connection from port %d enters the tunnel with source %s", c.From.Port(), c.Translated)
			w.add(Wrong, wrongSource, w.Agent.View.Addr.String(),
				"other software SNATs it on the pod's node: sallyport doctor shows the chain")
		case c.Answered:
			gotReply = true
		default:
			unanswered = append(unanswered, c.Translated)
		}
	}
	// An open connection keeps its VIP when the route changes to another. So ignore those that are SNATed to another egress IP of
	// this gateway. Blocks.VIP returns the VIP that an egress IP belongs to.
	h.Connections = slices.DeleteFunc(slices.Clone(h.Connections), func(c Connection) bool {
		return c.Translated.Addr() != vip && slices.Contains(h.VIPs, h.Blocks.VIP(c.Translated.Addr()))
	})
	if !gotReply && len(h.Errors) == 0 {
		w.lostInTunnel(h, unanswered)
	}
	w.where = h.Node
	// If the partner resets a new connection, no conntrack entry remains. The holder may still have noticed, so show its problems
	// with the route.
	if len(h.RouteProblems) > 0 {
		w.add(Note, firstFew(h.RouteProblems), "a route without problems",
			"follow the advice in the message; --probe opens a new connection")
	}
	answered := 0
	for _, c := range h.Connections {
		if c.Answered {
			answered++
		}
		if c.Translated.Addr() != vip {
			w.add(Wrong, fmt.Sprintf("the connection from port %d is SNATed to %s",
				c.From.Port(), c.Translated), vip.String(), "another SNAT rule on the gateway's host comes first: sallyport doctor shows the chain")
		}
	}
	worksThroughVIP := func(c Connection) bool { return c.Answered && c.Translated.Addr() == vip }
	w.sawWorkingConnection = gotReply && slices.ContainsFunc(h.Connections, worksThroughVIP)
	switch n := len(h.Connections); {
	case n > 0 && answered == 0:
		unanswered := fmt.Sprintf("%d SNATed to %s, none was answered", n, vip)
		w.add(Note, unanswered, "answers", "check that the partner, and any firewall on the path, allows "+vip.String())
	case answered < n:
		w.add(Note, fmt.Sprintf("%d SNATed to %s, %d got no answer", n, vip, n-answered), "an answer to each",
			"older connections can outlast a block: check that the partner, and any firewall on the path, still allows "+vip.String()+"; --probe opens a new connection")
	case gotReply && len(unanswered) > 0:
		w.where = w.Agent.Node
		w.add(Note, fmt.Sprintf("%d went into the tunnel and got no answer, although others did", len(unanswered)), "an answer to each",
			"older connections can outlast a block: check the holder's dropped packets in sallyport status; --probe opens a new connection")
	case n > 0:
		w.ok("%d SNATed to %s, %d were answered", n, vip, answered)
	}
}

// lostInTunnel checks for packets that enter the tunnel at one end and do not come out at the other. Neither end can
// detect that alone. unanswered has the sources of the connections for which the pod's node has seen no reply.
func (w *walk) lostInTunnel(h Gateway, unanswered []netip.AddrPort) {
	// Remote is the address to which the node tunnels the VIP's packets.
	node, remote := w.Agent.Node, w.Agent.Remote
	sender, receiver := node, remote.String()
	var found string
	switch {
	case len(h.Connections) == 0 && len(unanswered) > 0:
		found = fmt.Sprintf("%d went into the tunnel to %s, and none came out of it", len(unanswered), remote)
	case len(h.Connections) == 0 && w.nothingCrossesTunnel():
		found = fmt.Sprintf("no connection was answered, and no ping of any size comes back from %s", remote)
	// The next case applies if the holder has seen a reply that the pod's node has not.
	case slices.ContainsFunc(h.Connections, func(c Connection) bool { return c.Answered && slices.Contains(unanswered, c.From) }):
		found = "replies went into the tunnel to " + tunnelEnd(h.ReplyTunnelEnd) + ", and none came out of it"
		sender, receiver = h.Node, node
	default:
		return
	}
	w.add(Wrong, found, "tunnel packets arrive at the other end",
		fmt.Sprintf("allow the tunnel's UDP port (4793 by default) from %s to %s in both hosts' firewalls and in the network, which must also carry the VIP; then make the pod reconnect", sender, receiver))
}

// nothingCrossesTunnel reports whether the agent has tested the tunnel, and neither a ping nor a TCP connection got through.
func (w *walk) nothingCrossesTunnel() bool {
	path := w.Agent.Path
	if path == nil || path.Error != "" {
		return false
	}
	return path.LargestReturned == 0 && !path.TCPConnected
}
