package holder

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

const (
	// offerEvery is how often the holder asks the other gateways whether they would hold a VIP.
	offerEvery = 20 * time.Millisecond
	// prepareTimeout is how long the successor, the gateway that gets the VIP, may take to catch up on the replicated
	// connections while traffic still flows.
	prepareTimeout = 500 * time.Millisecond
	// pauseTimeout is how long the successor may take once this gateway has removed the VIP (see HandOver). Meanwhile the VIP's
	// packets wait in the kernel's queue for an unresolved neighbour. The kernel drops that queue after 3 s (three probes,
	// retrans_time apart: neigh_timer_handler, net/core/neighbour.c), and the successor's election must fit into that time too.
	//
	// If the timeout expires, this gateway takes the VIP back. The queued packets are then lost, because a host is not its own
	// neighbour.
	pauseTimeout = 2 * time.Second
)

// errAlone means that no other gateway could hold the VIP.
var errAlone = errors.New("no other gateway is reachable")

// handovers tracks the VIPs that are being handed over.
type handovers struct {
	mu         sync.Mutex
	active     map[netip.Addr]bool
	successors map[string]string // by VIP, the successor of an active handover, once it is chosen
}

// begin marks a handover of the VIP as active until end is called. ok is false if one is active already.
func (h *handovers) begin(addr netip.Addr) (end func(), ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.active[addr] {
		return nil, false
	}
	if h.active == nil {
		h.active, h.successors = map[netip.Addr]bool{}, map[string]string{}
	}
	h.active[addr] = true
	return func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.active, addr)
		delete(h.successors, addr.String())
	}, true
}

func (h *handovers) isActive(addr netip.Addr) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.active[addr]
}

// HandingOver reports whether this gateway is handing the VIP over.
func (o *Owner) HandingOver(addr netip.Addr) bool { return o.handovers.isActive(addr) }

// HandOver gives a VIP that is held here to another gateway, and returns when that gateway holds it. The argument to is
// the name of a gateway or of its node; "" means any eligible gateway.
//
// First the successor catches up on the replicated connections, while traffic still flows. Then:
//  1. This gateway removes the address. Its relay (package vip/relay) queues the packets that still arrive.
//  2. The successor gets the remaining connections.
//  3. This gateway gives up its lease, and its kernel stops using the VIP.
//  4. The successor is elected, announces the VIP, and receives the queued packets.
func (o *Owner) HandOver(ctx context.Context, addr netip.Addr, to string) (status.Handover, error) {
	return o.checkAndHandOver(ctx, addr, successorChoice{to: to})
}

// successorChoice has the constraints on the successor in a handover.
type successorChoice struct {
	to string // the name of a gateway; "": any
	// leaving is true if this gateway is stopping. A successor whose host has faults (an impaired one) is then better than none.
	leaving bool
}

// checkAndHandOver checks that a requested handover is possible, and carries it out.
func (o *Owner) checkAndHandOver(ctx context.Context, addr netip.Addr, choice successorChoice) (result status.Handover, err error) {
	result = status.Handover{VIP: addr, From: o.cfg.Name}
	fail := func(err error) (status.Handover, error) { return result, fmt.Errorf("hand %s over: %w", addr, err) }
	v, known := o.electionLoop.vips[addr.String()]
	if !known {
		return fail(fmt.Errorf("it is not one of this gateway's VIPs (%v)", vip.Addrs(o.cfg.VIPs)))
	}
	switch s := o.electionLoop.State(addr); {
	case s.Holder == "":
		return fail(errors.New("it has no holder now"))
	case s.Holder != o.cfg.Name:
		return fail(fmt.Errorf("%s holds it: run the command there", s.Holder))
	case s.Alone:
		return fail(errors.New("this gateway runs alone, and no other can be elected without a quorum: start the missing gateways first"))
	}
	if choice.to, err = o.resolveGateway(choice.to); err != nil {
		return fail(err)
	}
	// The option node= of --vip may restrict the VIP to some nodes. roster lists the gateways with their nodes, and selection
	// says which of them may hold each VIP.
	if gateways := o.roster(); choice.to != "" && !o.selection(gateways).Admits(addr.String(), choice.to) {
		return fail(fmt.Errorf("%s may not hold it: it is held %s", choice.to, gateways.describe(v)))
	}
	end, ok := o.handovers.begin(addr)
	if !ok {
		return fail(errors.New("it is being handed over already"))
	}
	// This gateway's faults depend on HandingOver, so they are checked at the start and after the end.
	defer o.cfg.Reassess()
	defer end()
	o.cfg.Reassess()
	if result, err = o.handOver(ctx, v, choice); err != nil {
		return fail(err)
	}
	return result, nil
}

// handOver carries out a handover that handovers.begin has admitted.
func (o *Owner) handOver(ctx context.Context, v vip.VIP, choice successorChoice) (status.Handover, error) {
	addr := v.Addr
	result := status.Handover{VIP: addr, From: o.cfg.Name}
	ctx, cancel := context.WithTimeout(ctx, o.cfg.HandoverTimeout)
	defer cancel()
	if stopRelay, err := o.announcers.byVIP[addr].Relay(ctx, v); err != nil {
		o.log.Warn("cannot install the handover relay: some packets will be lost while the VIP moves", "vip", addr, "error", err)
	} else {
		defer stopRelay()
	}
	for {
		successor, err := o.awaitSuccessor(ctx, v, choice)
		if err != nil {
			return result, err
		}
		began, err := o.transfer(ctx, v, successor)
		if err == nil {
			result.To, err = o.electionLoop.awaitHolder(ctx, addr)
			result.Milliseconds = float64(time.Since(began).Microseconds()) / 1000
			if err != nil {
				return result, err
			}
			// Uneven warns the user that the gateways will move a VIP again, to even out the load.
			result.Uneven = o.wouldSpread(result.To, o.electionLoop.State(addr).Voters)
			o.log.Info("VIP handed over", "vip", addr, "to", result.To, "took_ms", result.Milliseconds)
			return result, nil
		}
		o.log.Warn("handover failed, will retry", "vip", addr, "to", successor, "error", err)
		if ctx.Err() != nil {
			return result, err
		}
	}
}

// resolveGateway returns the name of the gateway that has the given name or runs on the node of that name.
func (o *Owner) resolveGateway(to string) (string, error) {
	if to == "" {
		return "", nil
	}
	var nodeAddrs []netip.Addr
	_, snap := o.cfg.View()
	for _, n := range snap.Nodes {
		if n.Name == to {
			nodeAddrs = n.Addrs
		}
	}
	var names []string
	for _, m := range o.cfg.Gossip.Members() {
		switch {
		case m.Name == to || slices.Contains(nodeAddrs, m.Addr.Addr()):
			if m.Self {
				return "", fmt.Errorf("%s holds it already", to)
			}
			return m.Name, nil
		case m.Name != "" && !m.Self:
			names = append(names, m.Name)
		}
	}
	return "", fmt.Errorf("no gateway is called %s or runs on a node of that name: there are %s", to, strings.Join(names, ", "))
}

// OtherGateways implements Election. It returns all addresses of the other gateways' nodes.
func (o *Owner) OtherGateways() []netip.Addr {
	var addrs []netip.Addr
	_, snap := o.cfg.View()
	for _, m := range o.cfg.Gossip.Members() {
		if m.Self {
			continue
		}
		addrs = append(addrs, m.Addr.Addr())
		for _, n := range snap.Nodes {
			if slices.Contains(n.Addrs, m.Addr.Addr()) {
				addrs = append(addrs, n.Addrs...)
			}
		}
	}
	return addrs
}

// awaitSuccessor waits for a gateway that is willing to take the VIP and has its connections.
func (o *Owner) awaitSuccessor(ctx context.Context, v vip.VIP, choice successorChoice) (string, error) {
	began, selection := o.electionLoop.now(), o.selection(o.roster())
	for {
		o.electionLoop.offer(v.Addr) // asks the other gateways whether they would take the VIP
		reconcile.Pause(ctx, offerEvery)
		s := o.electionLoop.State(v.Addr)
		if s.Role != election.Holder {
			return "", errors.New("this gateway no longer holds it")
		}
		if !slices.ContainsFunc(o.cfg.Gossip.Members(), func(m gossip.Member) bool { return m.Alive && !m.Self }) {
			return "", errAlone
		}
		var why, suitable []string
		willing := o.electionLoop.accepted(v.Addr, began) // the gateways that have accepted an offer of this call
		waited := o.electionLoop.now() - began
		// Consider the voters, and also the gateways that have accepted any recent offer (s.Willing). While the list of voters is
		// being changed, a new gateway may be willing although it is no voter here yet.
		for _, name := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.Voters, s.Willing)))) {
			if name == o.cfg.Name || (choice.to != "" && name != choice.to) {
				continue
			}
			_, accepts := willing[name]
			impaired := choice.whyTooImpaired(name, willing, o.watch.faultsOf(v.Addr), len(s.Voters), waited, o.cfg.HandoverTimeout)
			switch whyNotSynced := o.cfg.Mirror.WhyNotReady(v.Addr, name); {
			case !accepts && !selection.Admits(v.Addr.String(), name): // not allowed to hold the VIP: no reason to report
			case !accepts:
				why = append(why, name+" is not eligible: it is starting or stopping, its link is down, or it only votes")
			case impaired != "":
				why = append(why, name+" "+impaired)
			case whyNotSynced != "":
				why = append(why, name+" "+whyNotSynced)
			default:
				suitable = append(suitable, name)
			}
		}
		if len(suitable) > 0 {
			return o.chooseSuccessor(v.Addr, suitable), nil
		}
		if why == nil && v.Nodes != nil {
			why = []string{"no other gateway on a node that matches " + v.Nodes.String() + " is reachable"}
		} else if why == nil {
			why = []string{"no voting gateway is reachable"}
		}
		if ctx.Err() != nil {
			return "", fmt.Errorf("no gateway was eligible within %v: %s", o.cfg.HandoverTimeout, strings.Join(why, "; "))
		}
	}
}

// transfer lets the successor catch up, withdraws the address, and gives up the lease. It returns the time of the withdrawal,
// from which packets are queued. After an error the VIP is held as before, unless it was lost in the meantime.
func (o *Owner) transfer(ctx context.Context, v vip.VIP, successor string) (since time.Time, err error) {
	// Mirror.Finish waits until the successor has all replicated connections. This first call clears the backlog while traffic
	// still flows, so that the second call, during which packets are queued, is short.
	prepareCtx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	if err := o.cfg.Mirror.Finish(prepareCtx, v.Addr, successor); err != nil {
		return since, err
	}
	ctx, cancel = context.WithTimeout(ctx, pauseTimeout)
	defer cancel()
	o.electionLoop.offer(v.Addr) // the successor's earlier acceptance may be too old by the time it is needed
	since = time.Now()
	err = o.leaseApplier.withdraw(v)
	if err == nil {
		err = o.cfg.Mirror.Finish(ctx, v.Addr, successor)
	}
	if err == nil {
		err = o.electionLoop.handOver(ctx, v.Addr, successor)
	}
	if err != nil {
		o.leaseApplier.restore(v)
	}
	return since, err
}
