package owner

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

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// watch follows whether this host can hold each VIP. That takes an interface that has a link and whose subnet contains
// the address, and the translation rules in the kernel. Without the rules, packets from the tunnel would leave with the
// host's address, like those of its own pods.
type watch struct {
	host    *layer2.Host
	changes chan eligibility
	log     *slog.Logger
	// guard extends the fence to the announcements on an interface.
	guard         func(ctx context.Context, iface string) error
	warnUnguarded sync.Once // logs a failure of guard only once

	voteOnly      bool               // no VIP may be held here
	resolved      map[string]vip.VIP // fixed from the start
	misconfigured []cluster.Problem  // VIPs that cannot be held here
	own           []netip.Addr       // VIP addresses that are this host's own
	routers       []netip.Addr       // of this host
	// foreign returns why an address is another host's own, or "" if it is not. It may be nil.
	foreign func(addr netip.Addr) string
	// spare exempts another host's own address from the fence, or ends the exemption.
	spare func(addr netip.Addr, spared bool) error
	// unannounceable returns why a VIP cannot be announced here now, or "". It may be nil.
	unannounceable func(v vip.VIP) string

	kick      chan struct{} // signals a change of the fields below
	mu        sync.Mutex
	linkFault map[string]string // what is wrong with each interface; "" if it is up
	// unfit has the reason for each VIP that could not be claimed here and is left to other gateways for a while.
	unfit map[string]string
	// rulesApplied says whether the translation rules are in the kernel, for IPv6 (true) and IPv4 (false).
	rulesApplied map[bool]bool
}

func newWatch(h *layer2.Host, vips []vip.VIP, voteOnly bool, guard func(context.Context, string) error, log *slog.Logger) *watch {
	w := &watch{host: h, voteOnly: voteOnly, guard: guard, changes: make(chan eligibility), log: log, resolved: map[string]vip.VIP{}, linkFault: map[string]string{},
		kick: make(chan struct{}, 1), unfit: map[string]string{}, rulesApplied: map[bool]bool{}}
	seen, err := h.Interfaces()
	routers, noRouters := h.Routers()
	own, notOwn := h.Own(vip.Addrs(vips))
	unreadable := errors.Join(err, noRouters, notOwn)
	w.own, w.routers = own, routers
	for _, v := range vips {
		if voteOnly {
			v.Interface, v.ViaInterface = "", "" // they are those of the other gateways' hosts
			w.resolved[v.Addr.String()] = v
			continue
		}
		resolved, err := v, unreadable
		if err == nil {
			err = h.Speaks(v)
		}
		if err == nil {
			resolved, err = vip.Resolve(v, seen)
		}
		if err == nil {
			err = checkUnused(v, own, routers)
		}
		if err != nil {
			w.misconfigured = append(w.misconfigured, cluster.Problem{
				Object: cluster.KindVIP.Named(v.Addr.String()), Field: "--vip", Reason: cluster.Misconfigured,
				Message: err.Error() + "; this gateway is not eligible to hold it",
			})
			log.Error("VIP cannot be held here", "vip", v.String(), "error", err)
			w.resolved[v.Addr.String()] = v
			continue
		}
		w.resolved[v.Addr.String()] = resolved
	}
	return w
}

// checkUnused returns an error if an address of the VIP is this host's own or its router's.
func checkUnused(v vip.VIP, own, routers []netip.Addr) error {
	for _, a := range v.Addrs() {
		switch {
		case slices.Contains(own, a):
			return fmt.Errorf("--vip %q: %s is this host's own address: choose an unused address on the gateways' layer 2 network", v, a)
		case slices.Contains(routers, a):
			return fmt.Errorf("--vip %q: %s is this host's router: choose an unused address on the gateways' layer 2 network", v, a)
		}
	}
	return nil
}

// ownVIPs returns the names of the VIPs that are this host's own addresses.
func (w *watch) ownVIPs() (names []string) {
	for name, v := range w.resolved {
		if slices.Contains(w.own, v.Addr) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// floating returns the VIP addresses that are neither this host's own nor its router's. Only these are fenced, and
// removed when an earlier run left them behind.
func (w *watch) floating() []netip.Addr {
	var all []vip.VIP
	for _, v := range w.resolved {
		all = append(all, v)
	}
	return slices.DeleteFunc(vip.Addrs(all), func(a netip.Addr) bool { return slices.Contains(w.own, a) || slices.Contains(w.routers, a) })
}

func (w *watch) vips() map[string]vip.VIP { return w.resolved }

// holdable returns the VIPs that have an interface here.
func (w *watch) holdable() []vip.VIP {
	var vips []vip.VIP
	for _, name := range slices.Sorted(maps.Keys(w.resolved)) {
		if v := w.resolved[name]; v.Interface != "" && (!v.Via.IsValid() || v.ViaInterface != "") {
			vips = append(vips, v)
		}
	}
	return vips
}

func (w *watch) problems() []cluster.Problem { return slices.Clone(w.misconfigured) }

// run sends every change of eligibility to the election until the context ends. A replica is not eligible before the
// state of its links is known.
func (w *watch) run(ctx context.Context) error {
	barred := map[cluster.Object]string{}
	for _, p := range w.misconfigured {
		barred[p.Object] = p.Message
	}
	var interfaces []string
	for _, v := range w.resolved {
		for _, name := range []string{v.Interface, v.ViaInterface} {
			if name != "" && !slices.Contains(interfaces, name) {
				interfaces = append(interfaces, name)
				w.linkFault[name] = "its state is not known yet"
			}
		}
	}
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return w.host.Watch(ctx, interfaces, func(name string, up bool, reason string) {
			// Guard before the election can grant a VIP: the interface may have been recreated since it was last up.
			if up {
				w.guardOne(ctx, name)
			}
			w.mu.Lock()
			w.linkFault[name] = ""
			if !up {
				w.linkFault[name] = reason
			}
			w.mu.Unlock()
			w.changed()
		})
	})
	g.Go(func() error {
		last, spared := map[string]eligibility{}, map[netip.Addr]bool{}
		for {
			w.spareForeign(spared)
			for _, name := range slices.Sorted(maps.Keys(w.resolved)) {
				now := w.judge(name, barred[cluster.KindVIP.Named(name)])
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
	})
	return g.Wait()
}

// spareForeign keeps the fence's exemptions equal to the VIP addresses that belong to other hosts.
func (w *watch) spareForeign(spared map[netip.Addr]bool) {
	if w.foreign == nil {
		return
	}
	for _, a := range w.floating() {
		now := w.foreign(a) != ""
		if now == spared[a] {
			continue
		}
		if err := w.spare(a, now); err != nil {
			w.log.Error("cannot exempt another host's address from the fence: its packets may be dropped here", "address", a, "error", err)
			continue
		}
		spared[a] = now
	}
}

func (w *watch) guardOne(ctx context.Context, iface string) {
	if err := w.guard(ctx, iface); err != nil && ctx.Err() == nil {
		w.warnUnguarded.Do(func() {
			w.log.Warn("cannot fence outgoing ARP: a paused gateway may send one stale announcement", "error", err)
		})
	}
}

// guardAll guards all interfaces that are up, after the fence was reinstalled.
func (w *watch) guardAll(ctx context.Context) {
	w.mu.Lock()
	faults := maps.Clone(w.linkFault)
	w.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		if faults[name] == "" {
			w.guardOne(ctx, name)
		}
	}
}

func (w *watch) changed() {
	select {
	case w.kick <- struct{}{}:
	default:
	}
}

// bar makes this replica ineligible for the VIP for the length of the pause.
func (w *watch) bar(v vip.VIP, why string, pause time.Duration) {
	name := v.Addr.String()
	w.setUnfit(name, why)
	w.log.Warn("giving up the VIP so that another gateway can claim it", "vip", name, "for", pause.String(), "because", why)
	time.AfterFunc(pause, func() { w.setUnfit(name, "") })
}

// translated records that a family's rules are in the kernel. They stay there from then on.
func (w *watch) translated(v6 bool) {
	w.mu.Lock()
	w.rulesApplied[v6] = true
	w.mu.Unlock()
	w.changed()
}

func (w *watch) setUnfit(name, why string) {
	w.mu.Lock()
	w.unfit[name] = why
	w.mu.Unlock()
	w.changed()
}

func (w *watch) judge(name, barred string) eligibility {
	if w.voteOnly {
		barred = inspect.VoteOnly
	}
	if barred != "" {
		return eligibility{vip: name, reason: barred}
	}
	v := w.resolved[name]
	for _, a := range v.Addrs() {
		if w.foreign == nil {
			break
		}
		if why := w.foreign(a); why != "" {
			return eligibility{vip: name, reason: a.String() + " is " + why}
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.rulesApplied[v.Addr.Is6()] {
		return eligibility{vip: name, reason: "the SNAT rules are not in the kernel yet: the cluster state has not been loaded, or could not be applied"}
	}
	for _, iface := range []string{v.Interface, v.ViaInterface} {
		if iface != "" && w.linkFault[iface] != "" {
			return eligibility{vip: name, reason: iface + ": " + w.linkFault[iface]}
		}
	}
	if w.unannounceable != nil {
		if why := w.unannounceable(v); why != "" {
			return eligibility{vip: name, reason: why}
		}
	}
	return eligibility{vip: name, ok: w.unfit[name] == "", reason: w.unfit[name]}
}
