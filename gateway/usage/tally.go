package usage

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/snat"
)

// largeTable is the number of conntrack entries from which a dump costs more than finding out whether it is needed.
const largeTable = 10_000

// tally has the sums of one dump.
type tally struct {
	usage     snat.Usage
	ports     *snat.PortCount
	callbacks map[partner]int // inbound connections, which have no partner as their destination
	// dialled has the address that the pod dialled, for each destination that this host has DNATed.
	dialled map[snat.Destination]netip.Addr

	lull    conntrack.Lull
	entries int // in the whole table, before the dump
}

// currentTally dumps conntrack, unless no entry has changed since the last dump. Idle connections thus cost nothing.
func (c *Census) currentTally(ctx context.Context, now time.Duration) (*tally, error) {
	timeouts, err := conntrack.ReadTimeouts()
	entries, _ := conntrackCount() // count reports the error
	activity, known := uint64(0), false
	if err == nil && entries >= largeTable && c.cfg.Changes != nil {
		activity, known = c.routePackets(ctx)
		activity += c.cfg.Changes()
	}
	// Only the table's size shows the entries that other software has inserted.
	last := c.idleTally
	wasIdle := last != nil && known && last.lull.Lasts(activity)
	if wasIdle && entries < last.entries+maxQuietConnections {
		c.refreshed = now
		c.nextRefresh = now + timeouts.RefreshEvery()
		return last, nil
	}
	c.idleTally = nil
	t := &tally{
		usage: snat.Usage{}, ports: snat.NewPortCount(c.env.SNAT), callbacks: map[partner]int{},
		dialled: map[snat.Destination]netip.Addr{}, lull: timeouts.BeginLull(activity), entries: entries,
	}
	refreshed, err := c.dumpAndRefresh(now, false, c.adderTo(t)) // false: the gateway is not exiting
	if refreshed && known && t.lull.Lasts(activity) {
		c.idleTally = t
	}
	return t, err
}

// adderTo returns the function that adds an entry to the tally.
func (c *Census) adderTo(t *tally) func(*conntrack.Entry) {
	lower := c.env.SNAT.LowerRange() // the source ports below the NodePorts
	inLower := func(port uint16) bool { return port != 0 && lower.First <= port && port <= lower.Last }
	return func(e *conntrack.Entry) {
		t.lull.See(e)
		// vip is the connection's egress IP: a VIP, or an address of a VIP's block.
		vip := c.anchors.VIP(e.VIP())
		if e.Callback() { // it takes no source port of the VIP
			t.callbacks[partner{route: snat.RouteOf(e.Mark), vip: vip}]++
			return
		}
		to := snat.Destination{Addr: e.Reply.Src, Port: e.Reply.SrcPort, Protocol: e.Reply.Protocol}
		if e.Original.Dst != to.Addr {
			t.dialled[to] = e.Original.Dst
		}
		t.ports.Add(vip, to, snat.Port{Number: e.Reply.DstPort, TimeWait: e.TimeWait(), Expiring: e.Timeout < countEvery})
		// The entries that agree in all these fields are counted together. snat.Connection explains the fields.
		t.usage[snat.Connection{
			Pod: e.Pod(), VIP: vip, To: to, Route: snat.RouteOf(e.Mark), Closed: e.Over(),
			Connecting: to.Protocol == unix.IPPROTO_TCP && e.Status&conntrack.SeenReply == 0,
			Brief:      to.Protocol == unix.IPPROTO_UDP && e.Status&conntrack.Assured == 0,
			InLower:    inLower(e.Reply.DstPort), NeedsLower: inLower(e.Original.SrcPort),
		}]++
	}
}
