package holder

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// watch tracks whether this host is eligible to hold each VIP. The host needs an interface that has a link, and whose subnet
// contains the VIP. It also needs the SNAT rules in the kernel. Without them, packets from the tunnel would leave with the host's
// address, like those of its own pods.
type watch struct {
	host    *layer2.Host
	changes chan eligibility
	log     *slog.Logger
	// fenceInterface makes the fence also filter the ARP announcements that leave by an interface. The fence is the nftables
	// rules that drop a VIP's packets while this host has no lease on it.
	fenceInterface func(ctx context.Context, iface string) error
	warnUnfenced   sync.Once // logs a failure of fenceInterface only once

	voteOnly   bool      // no VIP may be held here
	configured []vip.VIP // as the flags give them
	// ownAddrs are the configured VIP addresses that are, by mistake, this host's own primary addresses. routers are the host's
	// routers. Both are read once, at the start: see Owner.CheckOwnAddrs.
	ownAddrs, routers []netip.Addr
	// onInterfaceChange are called when a VIP's interface has come, gone or changed. They must not block.
	onInterfaceChange []func()
	occupied          occupied    // VIPs that by mistake are also some host's addresses, so nobody may hold them
	exclusions        *exclusions // VIPs that the option node= of --vip limits to other nodes
	// unannounceable returns why a VIP cannot be announced here now, or "". It may be nil.
	unannounceable func(v vip.VIP) string

	kick           reconcile.Signal // wakes run after a change of the fields below
	mu             sync.Mutex
	resolved       map[string]vip.VIP     // the VIPs by address, with their interfaces as far as these are known
	misconfigured  map[string]string      // why each VIP cannot be held here, or ""
	lacksInterface map[string]bool        // whether an interface of each VIP is missing
	links          map[string]layer2.Link // the state of the VIPs' interfaces, by name
	hostInterfaces []vip.Interface        // the host's interfaces, as resolveInterfaces last listed them
	// whyGivenUp has the reason for each VIP that this host has failed to set up, and leaves to other gateways for a while.
	whyGivenUp map[string]string
	// rulesApplied has the VIPs whose SNAT rules are in the kernel.
	rulesApplied map[netip.Addr]bool
	foreignAddrs []layer2.ForeignAddr          // VIP addresses that other software has put on this host
	faults       map[netip.Addr]cluster.Faults // by VIP: what the health checks have found
}

func newWatch(h *layer2.Host, vips []vip.VIP, node string, voteOnly bool, fenceInterface func(context.Context, string) error, log *slog.Logger) (w *watch, err error) {
	w = &watch{
		host: h, configured: vips, voteOnly: voteOnly, fenceInterface: fenceInterface,
		changes: make(chan eligibility), log: log, kick: reconcile.NewSignal(),
		resolved: map[string]vip.VIP{}, misconfigured: map[string]string{},
		lacksInterface: map[string]bool{}, links: map[string]layer2.Link{},
		whyGivenUp: map[string]string{}, rulesApplied: map[netip.Addr]bool{}, exclusions: newExclusions(vips, node),
	}
	for _, v := range vips {
		if voteOnly {
			v.Interface, v.ViaInterface = "", "" // they are those of the other gateways' hosts
		}
		w.resolved[v.Addr.String()] = v
	}
	if w.ownAddrs, err = h.PrimaryAddrs(vip.Addrs(vips)); err != nil {
		return nil, err
	}
	if w.routers, err = h.Routers(); err != nil {
		return nil, err
	}
	_, err = w.resolveInterfaces()
	return w, errors.Join(err, w.readAdded())
}

// fencedAddrs returns the VIP addresses that are neither this host's own nor its router's. Only these are fenced, and
// removed when an earlier run left them behind.
func (w *watch) fencedAddrs() []netip.Addr {
	all := slices.Collect(maps.Values(w.vips()))
	isTaken := func(a netip.Addr) bool { return slices.Contains(w.ownAddrs, a) || slices.Contains(w.routers, a) }
	return slices.DeleteFunc(vip.Addrs(all), isTaken)
}

// run sends every change of eligibility to the election until the context ends. A gateway is not eligible before the state of its
// links is known. updateOccupied refreshes w.occupied.
func (w *watch) run(ctx context.Context, updateOccupied func()) error {
	var following sync.WaitGroup
	defer following.Wait()
	following.Go(func() { w.followHost(ctx) })
	last := map[string]eligibility{}
	vips := w.vips()
	names := slices.Sorted(maps.Keys(vips))
	for {
		updateOccupied()
		for _, name := range names {
			now := w.eligibilityOf(name)
			now.faults = w.faultsOf(vips[name].Addr)
			if before, told := last[name]; told && before == now {
				continue
			}
			select {
			case <-ctx.Done():
				return nil
			case w.changes <- now:
				last[name] = now
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.kick:
		case <-time.After(time.Minute):
		}
	}
}

func (w *watch) tryFenceInterface(ctx context.Context, iface string) {
	if err := w.fenceInterface(ctx, iface); err != nil && ctx.Err() == nil {
		w.warnUnfenced.Do(func() {
			w.log.Warn("cannot fence outgoing ARP: a paused gateway may send one stale announcement", "error", err)
		})
	}
}

// setIneligibleFor makes this gateway ineligible for the VIP for the length of the pause.
func (w *watch) setIneligibleFor(v vip.VIP, why string, pause time.Duration) {
	name := v.Addr.String()
	w.setWhyGivenUp(name, why)
	w.log.Warn("giving up the VIP so that another gateway can claim it", "vip", name, "for", pause.String(), "because", why)
	time.AfterFunc(pause, func() { w.setWhyGivenUp(name, "") })
}

// setRulesApplied records whether a VIP's rules are in the kernel.
func (w *watch) setRulesApplied(addr netip.Addr, is bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.rulesApplied[addr] != is {
		w.rulesApplied[addr] = is
		w.kick.Kick()
	}
}

func (w *watch) setWhyGivenUp(name, why string) {
	w.mu.Lock()
	w.whyGivenUp[name] = why
	w.mu.Unlock()
	w.kick.Kick()
}

// eligibilityOf returns whether this gateway is eligible for the named VIP now, and if not, why.
func (w *watch) eligibilityOf(name string) eligibility {
	w.mu.Lock()
	v := w.resolved[name]
	barred := w.misconfigured[name]
	w.mu.Unlock()
	if w.exclusions.excludes(v) {
		barred = "only gateways on nodes that match " + v.Nodes.String() + " may hold it"
	} else if w.voteOnly {
		barred = status.VoteOnly
	}
	if barred != "" {
		return eligibility{vip: name, reason: barred}
	}
	if why := w.occupied.of(v); why != "" {
		return eligibility{vip: name, reason: why}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.rulesApplied[v.Addr] {
		return eligibility{
			vip:    name,
			reason: "the SNAT rules are not in the kernel yet: the cluster state has not been loaded, or could not be applied",
		}
	}
	// ViaInterface is set if the nodes tunnel to a second address (the option via=) instead of the VIP.
	for _, iface := range []string{v.Interface, v.ViaInterface} {
		switch link, known := w.links[iface]; {
		case iface == "":
		case !known:
			return eligibility{vip: name, reason: iface + ": its state is not known yet"}
		case link.Fault != "":
			return eligibility{vip: name, reason: iface + ": " + link.Fault}
		}
	}
	if w.unannounceable != nil {
		if why := w.unannounceable(v); why != "" {
			return eligibility{vip: name, reason: why}
		}
	}
	return eligibility{vip: name, ok: w.whyGivenUp[name] == "", reason: w.whyGivenUp[name]}
}
