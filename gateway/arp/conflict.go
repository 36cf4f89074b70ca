package arp

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// conflictReportFor is how long an address conflict is reported after it was last seen.
const conflictReportFor = time.Minute

// conflicts tracks address conflicts: ARP or NDP packets in which another host uses a VIP that this gateway holds. Other
// gateways cause no conflicts: the next holder announces only after this gateway's lease has ended, and late frames of the
// previous holder are not counted.
type conflicts struct {
	host *layer2.Host
	vips []vip.VIP
	// heldSince reports whether this gateway holds the VIP of an address, and since when.
	heldSince func(addr netip.Addr) (heldSince time.Duration, held bool)
	now       func() time.Duration // CLOCK_BOOTTIME
	// defend announces the VIP.
	defend func(v vip.VIP)
	// onForeignUse is called when another host uses a held VIP, and may be nil. Its results say how to react. If the VIP is
	// spare, no route or connection uses it, and this gateway does not defend it. If it is withheld, this gateway has not added
	// or announced it, so there is no conflict. See duplicateDetector.claimedByOther.
	onForeignUse func(v vip.VIP) (spare, withheld bool)
	log          *slog.Logger

	mu   sync.Mutex
	seen map[string]layer2.Conflict // the last conflict, by address and MAC
	// counts has the number of conflicts of each VIP.
	counts   map[netip.Addr]uint64
	defences map[netip.Addr]*vip.Defence // decides when to announce a VIP again, by VIP
}

// listen watches the VIP's interfaces for conflicts until the context ends. current returns the VIP with its present
// interfaces. moved signals that the VIP may be on other interfaces now.
func (c *conflicts) listen(ctx context.Context, current func() vip.VIP, moved <-chan struct{}) {
	var listener *layer2.ConflictListener
	var listening sync.WaitGroup
	stop := func() {}
	defer listening.Wait()
	links := c.host.Changes(ctx, layer2.Links)
	for checkListener := true; ; {
		v := current()
		mayListen := checkListener && v.InterfacesKnown()
		if mayListen && (listener == nil || !listener.Listens(v)) {
			stop()
			listener, stop = c.open(ctx, v, &listening)
		}
		select {
		case <-ctx.Done():
			return
		case <-moved:
			checkListener = true
		// Every pod that starts changes a link, so check again only if there is no listener, or its interface was deleted.
		case <-links:
			checkListener = listener == nil || listener.Orphaned()
		}
	}
}

// open starts a listener, which ends with stop or with the context. It returns nil if it cannot: the rest of the gateway
// works without one.
func (c *conflicts) open(ctx context.Context, v vip.VIP, listening *sync.WaitGroup) (listener *layer2.ConflictListener, stop func()) {
	failed := func(err error) {
		if err != nil && !errors.As(err, &netlink.LinkNotFoundError{}) { // package holder reports a missing interface
			c.log.Error("cannot watch for other hosts that claim the VIP", "vip", v.Addr, "error", err)
		}
	}
	listener, err := c.host.ListenConflicts(v)
	if err != nil {
		failed(err)
		return nil, func() {}
	}
	ctx, stop = context.WithCancel(ctx)
	listening.Go(func() { failed(listener.Run(ctx, c.handleConflict)) })
	return listener, stop
}

// probe checks whether another host replies for a VIP that this gateway has just announced. It first waits for the network to
// learn the announcement.
func (c *conflicts) probe(ctx context.Context, v vip.VIP) {
	if !reconcile.Pause(ctx, vip.ProbeAfter) {
		return
	}
	if _, held := c.heldSince(v.Addr); !held {
		return
	}
	found, answered, err := c.host.Probe(ctx, v, time.Second)
	if err != nil {
		c.log.Debug("probe for another owner", "vip", v.Addr, "error", err)
	} else if answered {
		c.handleConflict(found)
	}
}

// handleConflict records and logs a conflict for a held VIP, and may announce the VIP again to defend it.
func (c *conflicts) handleConflict(found layer2.Conflict) {
	heldSince, held := c.heldSince(found.Addr)
	if !held {
		return
	}
	for _, v := range c.vips {
		// Addrs has the VIP and, if it is a separate one, the address that nodes tunnel to.
		if !slices.Contains(v.Addrs(), found.Addr) {
			continue
		}
		var spare, withheld bool
		if c.onForeignUse != nil {
			spare, withheld = c.onForeignUse(v)
		}
		if withheld {
			continue
		}
		isConflict, announce := c.classify(v, found, heldSince)
		announce = announce && !spare
		if isConflict {
			c.log.Error("another host claims the VIP",
				"address", found.Addr, "mac", found.MAC.String(), "interface", found.Interface, "announced", announce)
		}
		if announce {
			c.defend(v)
		}
	}
}

// classify reports whether the packet is a real conflict, and not a late frame of the previous holder, and if so records it. It
// also reports whether to announce the VIP again.
func (c *conflicts) classify(v vip.VIP, found layer2.Conflict, heldSince time.Duration) (isConflict, announce bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.defences[v.Addr] == nil {
		c.defences[v.Addr] = &vip.Defence{}
	}
	isConflict, announce = c.defences[v.Addr].OnConflict(c.now(), heldSince)
	if isConflict {
		c.seen[found.Addr.String()+" "+found.MAC.String()] = found
		c.counts[v.Addr]++
	}
	return isConflict, announce
}

// forget ends the reports about a VIP that this host no longer announces.
func (c *conflicts) forget(v vip.VIP) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.seen, func(_ string, found layer2.Conflict) bool { return slices.Contains(v.Addrs(), found.Addr) })
}

// count returns how often another host was seen to claim the VIP.
func (c *conflicts) count(vip netip.Addr) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[vip]
}

func (c *conflicts) problems() []cluster.Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	var problems []cluster.Problem
	for _, key := range slices.Sorted(maps.Keys(c.seen)) {
		found := c.seen[key]
		if time.Since(found.At) > conflictReportFor {
			delete(c.seen, key)
			continue
		}
		problems = append(problems, cluster.AddressConflict.On(vipObject(found.Addr), fmt.Sprintf(
			"the host with MAC %s on %s claims it as well, and packets may go there: remove the address from that host",
			found.MAC, found.Interface)))
	}
	return problems
}

func vipObject(addr netip.Addr) cluster.Object { return cluster.KindVIP.Named(addr.String()) }
