package holders

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// A connection is "lost" if the holder's conntrack has it as open, although this node's conntrack has it as closed or not at all.
// The gateways would keep it for days, and count it against its pod's limit. There are two causes:
//
//   - A node that loses power closes no connections, and its pods may return with the same addresses.
//   - A connection ends just before its holder crashes, and the standbys never hear of that.
//
// To find lost connections, the agent makes a "comparison" of the two tables. A connection that closes just then looks lost too.
// So a comparison has two rounds, and both must find the connection.

const (
	// compareTimeout is how long an agent keeps trying to compare. It is long because a holder lists connections for only one
	// node at a time.
	compareTimeout = 10 * time.Minute
	// roundInterval is the pause between two rounds, and the longest wait before a failed round is tried again.
	roundInterval = 5 * time.Second
)

// comparison is the state of the search for one VIP's lost connections.
type comparison struct {
	next, giveUpAt time.Time              // when the next round is due, and when to give up
	suspects       []holderapi.Connection // the connections that the first round found lost; nil before it
}

// FailedOver asks for a comparison with a VIP's new holder. It does not block.
func (r *Reporter) FailedOver(vip netip.Addr) { r.failedOver.Store(vip, true) }

// ReportLost makes the holders delete their entries of lost connections, until the context ends. After a failover, it compares
// with the new holder. If the node has just booted, it compares with the holders of all VIPs.
//
// A holder may delete an entry by mistake, if a pod has just opened a new connection with the same ports. ReportLost passes such
// connections to prompt, which must make the pods send a packet on them. That packet recreates the holder's entry.
func (r *Reporter) ReportLost(ctx context.Context, booted bool, prompt func(context.Context, []conntrack.Entry) error) {
	pending := map[netip.Addr]*comparison{}
	began := time.Now()
	completed := map[netip.Addr]bool{} // the VIPs that have had a complete comparison
	reconcile.Every(ctx, time.Second, func(ctx context.Context) {
		giveUpAt := time.Now().Add(compareTimeout)
		for vip := range r.failedOver.Range {
			r.failedOver.Delete(vip)
			pending[vip.(netip.Addr)] = &comparison{giveUpAt: giveUpAt}
		}
		maps.DeleteFunc(pending, func(_ netip.Addr, c *comparison) bool { return time.Now().After(c.giveUpAt) })
		booted = booted && time.Since(began) < compareTimeout
		if !booted && len(pending) == 0 {
			return
		}
		plan := r.Plan()
		for _, vip := range cluster.SortedAddrs(usedVIPs(plan)) {
			if booted && !completed[vip] && pending[vip] == nil {
				pending[vip] = &comparison{giveUpAt: began.Add(compareTimeout)}
			}
			c := pending[vip]
			if c == nil || time.Now().Before(c.next) {
				continue
			}
			// The agent introduces itself to the holder. The reply lists all VIPs of that holder, in welcome.Held.
			welcome, err := r.sendHello(ctx, vip, r.hello(plan))
			if err == nil {
				err = r.compare(ctx, vip, c, prompt)
			}
			if err != nil {
				r.Log.Debug("cannot compare this node's connections with the holder's", "vip", vip, "error", err)
				c.next = time.Now().Add(rand.N(roundInterval)) // random, because all nodes ask at once after a failover
				continue
			}
			c.next = time.Now().Add(roundInterval)
			// The round has covered all VIPs of that holder, so its result applies to each of them.
			for _, held := range append(welcome.Held, vip) {
				switch heldComparison := pending[held]; {
				// If that VIP has failed over after this comparison began, it keeps its own comparison.
				case heldComparison != nil && heldComparison.giveUpAt.After(c.giveUpAt):
				case c.suspects == nil: // if no further round is needed
					completed[held] = true
					delete(pending, held)
				default: // the VIPs share the second round
					pending[held] = c
				}
			}
		}
	})
}

// compare does one round, and leaves c.suspects non-nil if another round is needed. It reads the holder's connections before the
// node's, so a connection that opens meanwhile cannot seem lost.
func (r *Reporter) compare(ctx context.Context, vip netip.Addr, c *comparison, prompt func(context.Context, []conntrack.Entry) error) error {
	holder := r.clientWithTicket(vip) // the ticket lets the client list and delete this node's connections
	defer holder.Close()
	atHolder, err := holder.Connections(ctx)
	if err != nil {
		return err
	}
	return c.round(atHolder, func(lost []holderapi.Connection) error {
		r.Log.Info("telling the holder of connections that this node has lost", "vip", vip, "connections", len(lost))
		if err := holder.Forget(ctx, lost); err != nil {
			return err
		}
		// A pod may just have opened a connection with the same ports.
		_, reopened, err := lookUpLocally(lost, (*conntrack.Entry).Promptable)
		return errors.Join(err, prompt(ctx, reopened))
	})
}

// round checks the holder's connections against this node's conntrack. The first round records the lost ones as suspects. The
// second calls forget with the suspects that are still lost.
func (c *comparison) round(atHolder []holderapi.Connection, forget func([]holderapi.Connection) error) error {
	if c.suspects != nil {
		listed := setOf(atHolder)
		atHolder = slices.DeleteFunc(slices.Clone(c.suspects), func(s holderapi.Connection) bool { return !listed[s] })
	}
	lost, _, err := lookUpLocally(atHolder, func(*conntrack.Entry) bool { return false })
	switch {
	case err != nil:
		return err
	case c.suspects == nil:
		c.suspects = lost
		return nil
	case len(lost) > 0:
		if err := forget(lost); err != nil {
			return err
		}
	}
	c.suspects = nil
	return nil
}

// lookUpLocally looks the connections up in this node's conntrack. lost has those that are closed or missing. open has the
// entries of the others, if keep returns true for them.
func lookUpLocally(
	connections []holderapi.Connection, keep func(*conntrack.Entry) bool,
) (lost []holderapi.Connection, open []conntrack.Entry, err error) {
	if len(connections) == 0 {
		return nil, nil, nil
	}
	// A map of 100,000 connections would take three times the memory.
	sorted := slices.Clone(connections)
	slices.SortFunc(sorted, compareConnections)
	sorted = slices.Compact(sorted)
	isOpen := make([]bool, len(sorted))
	open, err = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool { // the zero Mark matches all entries
		i, listed := slices.BinarySearchFunc(sorted, connectionOf(e), compareConnections)
		isLiveTCP := e.Reply.Protocol == unix.IPPROTO_TCP && !e.Over()
		if !isLiveTCP || !listed || isOpen[i] {
			return false
		}
		isOpen[i] = true
		return keep(e)
	})
	for i, c := range sorted {
		if !isOpen[i] {
			lost = append(lost, c)
		}
	}
	return lost, open, err
}

func compareConnections(a, b holderapi.Connection) int {
	return cmp.Or(a.Pod.Compare(b.Pod), a.Partner.Compare(b.Partner), cmp.Compare(a.Protocol, b.Protocol))
}

// connectionOf returns the connection as it appears in the tunnel. It reads the reply tuple, which has the addresses after the
// node's own NAT.
//
// A gateway on this node has entries for the same connections, but they cannot be mistaken for the node's. Their reply tuples
// have the VIP in place of the pod.
func connectionOf(e *conntrack.Entry) holderapi.Connection {
	t := e.Reply.Inverse()
	src, dst := t.Ports()
	c := holderapi.Connection{Pod: netip.AddrPortFrom(t.Src, src), Partner: netip.AddrPortFrom(t.Dst, dst)}
	if t.Protocol != unix.IPPROTO_TCP { // the zero Protocol stands for TCP
		c.Protocol = t.Protocol
	}
	return c
}

func setOf(connections []holderapi.Connection) map[holderapi.Connection]bool {
	set := make(map[holderapi.Connection]bool, len(connections))
	for _, c := range connections {
		set[c] = true
	}
	return set
}
