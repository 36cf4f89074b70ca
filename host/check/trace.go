//go:build linux

package check

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/trace"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Kernel reads this host's kernel state for `sallyport trace`, which follows one packet from a pod to a partner.
type Kernel struct {
	Filter *apply.Filter
	Tunnel *vxlan.Applier
	Zone   uint16 // of conntrack

	Want apply.Wanted // what the kernel should have
}

// Endpoint returns the backend to which this host DNATs the packet's destination, if that is a Service's address. It returns the
// zero AddrPort if conntrack has no such DNATed connection.
func Endpoint(packet cluster.Packet) (to netip.AddrPort) {
	_, _ = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		o, r := e.Original, e.Reply
		isOfPacket := o.Dst == packet.Dst && o.DstPort == packet.Port && o.Protocol == uint8(packet.Protocol)
		isDNATed := r.Src != o.Dst || r.SrcPort != o.DstPort
		if e.Zone == 0 && isOfPacket && isDNATed {
			to = netip.AddrPortFrom(r.Src, r.SrcPort)
		}
		return false
	})
	return to
}

// sampleSize is how many of a pod's connections a trace examines.
const sampleSize = 5

// Collect adds to c the kernel's state that concerns the packet: missing rules and routes, the pod's conntrack entries, and
// firewall drops. The caller has filled in c.View: Addrs are the pod's addresses, and Addr is the one that sends the packet.
//
// The elements of nftables sets are checked only for setAddrs. routeTo and mark are the destination and the fwmark for which
// Collect looks up the kernel route.
func (k Kernel) Collect(ctx context.Context, c *trace.Common, packet cluster.Packet, setAddrs []netip.Addr, routeTo netip.Addr, mark uint32) {
	recordError := func(err error) {
		if err != nil {
			c.Errors = append(c.Errors, err.Error())
		}
	}
	// Pending returns how the kernel differs from the wanted state.
	var err error
	c.PendingFilter, err = k.Filter.Pending(ctx, k.Want.Table, setAddrs)
	recordError(err)
	c.PendingTunnel, err = k.Tunnel.Pending(k.Want.Tunnel, c.View.Addr)
	recordError(err)
	for _, p := range k.Tunnel.Check() {
		c.Settings = append(c.Settings, p.Object.String()+" "+p.Message)
	}
	if c.KernelRoute, err = k.Tunnel.Lookup(routeTo, mark); err != nil {
		c.KernelRouteError = err.Error()
	}
	// concerns selects the pod's connections to the packet's destination. As a side effect it fills answered, which has every
	// address that the pod has contacted on the packet's port, and whether that address has replied.
	answered := map[netip.Addr]bool{}
	concerns := func(e *conntrack.Entry) bool {
		o, r := e.Original, e.Reply // the reply tuple has the endpoint if the pod dialled a Service
		isToPort := o.Protocol == uint8(packet.Protocol) && r.SrcPort == packet.Port
		if e.Zone != k.Zone || !isToPort || !slices.Contains(c.View.Addrs, o.Src) {
			return false
		}
		answered[r.Src] = answered[r.Src] || answerArrived(*e)
		return o.Src == c.View.Addr && r.Src == packet.Dst
	}
	entries, err := dumpSettled(ctx, func() ([]conntrack.Entry, error) {
		return conntrack.Filter{Zone: k.Zone, Sources: c.View.Addrs}.Dump(concerns)
	})
	recordError(err)
	c.Contacted = unansweredFirst(answered)
	slices.SortFunc(entries, newestFirst)
	all := make([]trace.Connection, 0, len(entries))
	for _, e := range entries {
		all = append(all, trace.Connection{
			From: netip.AddrPortFrom(e.Original.Src, e.Original.SrcPort), Translated: netip.AddrPortFrom(e.Reply.Dst, e.Reply.DstPort),
			Answered: e.Status&conntrack.SeenReply != 0, Mark: e.Mark,
		})
	}
	c.Connections = sampleConnections(all)
	// Report the host firewall's drops. If the pod has had a reply, the dropped packets may belong to other pods. In that case
	// the second argument is true, and Dropped reports only a firewall that drops everything.
	for _, d := range k.Filter.Dropped(ctx, slices.ContainsFunc(entries, answerArrived)) {
		c.Settings = append(c.Settings, doctor.HostFirewall.String()+" "+d.String())
	}
}

// answerWithin is how long a connection may wait for its first reply before it counts as unanswered.
const answerWithin = time.Second

// dumpSettled returns the entries of dump, without those that are too new to have had a reply. A conntrack entry has no age, so
// if any lacks a reply, dumpSettled waits and dumps again. It then keeps an unanswered entry only if the first dump had it too.
func dumpSettled(ctx context.Context, dump func() ([]conntrack.Entry, error)) ([]conntrack.Entry, error) {
	entries, err := dump()
	waiting := map[conntrack.Tuple]bool{}
	for _, e := range entries {
		if e.Status&conntrack.SeenReply == 0 {
			waiting[e.Original] = true
		}
	}
	if err != nil || len(waiting) == 0 {
		return entries, err
	}
	reconcile.Pause(ctx, answerWithin)
	entries, err = dump()
	isLeftUnanswered := func(e conntrack.Entry) bool { return e.Status&conntrack.SeenReply == 0 && !waiting[e.Original] }
	return slices.DeleteFunc(entries, isLeftUnanswered), err
}

// mostContacted limits the destinations that a trace lists, for a pod that crawls the internet.
const mostContacted = 1000

// unansweredFirst returns up to mostContacted of the addresses, those that have never answered first.
func unansweredFirst(answered map[netip.Addr]bool) []netip.Addr {
	var silent, others []netip.Addr
	for _, addr := range slices.SortedFunc(maps.Keys(answered), netip.Addr.Compare) {
		if answered[addr] {
			others = append(others, addr)
		} else {
			silent = append(silent, addr)
		}
	}
	return append(silent, others...)[:min(len(answered), mostContacted)]
}

// newestFirst orders conntrack entries by their remaining timeout, the longest and so most recently used first. A trace shows
// only a sample of a pod's connections. With this order, the pod's node and the holder pick the same ones.
func newestFirst(a, b conntrack.Entry) int {
	return cmp.Or(cmp.Compare(b.Timeout, a.Timeout), cmp.Compare(b.Original.SrcPort, a.Original.SrcPort))
}

// answerArrived reports whether a reply reached the connection's initiator. A reply that this host has seen may still
// be dropped later, so a TCP connection must also be assured.
func answerArrived(e conntrack.Entry) bool {
	return e.Status&conntrack.SeenReply != 0 && (e.Original.Protocol != unix.IPPROTO_TCP || e.Status&conntrack.Assured != 0)
}

// sampleConnections returns up to sampleSize connections, as varied as possible, so that one odd connection shows up among a busy
// pod's thousands. It takes one of each kind in turn. Connections are of one kind if they agree in source address after NAT,
// reply state and ct mark.
func sampleConnections(all []trace.Connection) []trace.Connection {
	count := map[trace.Connection]int{}
	rankInKind := map[trace.Connection]int{}
	for _, c := range all {
		kind := trace.Connection{Translated: netip.AddrPortFrom(c.Translated.Addr(), 0), Answered: c.Answered, Mark: c.Mark}
		rankInKind[c] = count[kind]
		count[kind]++
	}
	slices.SortStableFunc(all, func(a, b trace.Connection) int { return rankInKind[a] - rankInKind[b] })
	return all[:min(len(all), sampleSize)]
}
