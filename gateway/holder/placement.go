package holder

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// This file finds the interfaces on which each VIP belongs, and follows their link state. Both decide whether this host is
// eligible to hold the VIP, and the type watch keeps track of that. The file also detects when a VIP's address becomes, or stops
// being, the host's own or its router's. The gateway must then restart.

// followHost keeps the state of the VIPs' interfaces, and the choice of those interfaces, up to date until ctx is done.
func (w *watch) followHost(ctx context.Context) {
	links := w.host.Changes(ctx, layer2.Links)
	addresses := w.host.Changes(ctx, layer2.Addresses)
	var retry <-chan time.Time
	for {
		var linksChanged bool
		select {
		case <-ctx.Done():
			return
		case <-retry:
		case <-addresses:
		case <-links:
			if linksChanged = w.readLinks(ctx); !linksChanged {
				continue // the event is about another interface, such as a new pod's
			}
		}
		moved, err := w.resolveInterfaces()
		if err = errors.Join(err, w.readAdded()); err != nil { // readAdded looks for VIPs that other software has added
			w.log.Warn("cannot read the host's interfaces", "error", err)
			retry = time.After(time.Second)
		}
		if w.readLinks(ctx) || linksChanged || moved {
			w.kick.Kick()
			// w.onInterfaceChange has the callbacks of Owner.OnInterfaceChange.
			for _, tell := range w.onInterfaceChange {
				tell()
			}
		}
	}
}

// readLinks reads the state of the VIPs' interfaces, and reports whether it has changed.
func (w *watch) readLinks(ctx context.Context) (changed bool) {
	var names []string
	needsFence := map[string]bool{}
	for _, v := range w.vips() {
		// A VIP can have three interfaces. Interface has the VIP itself. ViaInterface has the address that nodes tunnel to, if
		// that is a separate one. Uplink only carries the packets of a VIP that moves by BGP or a cloud's API. The first two send
		// ARP or NDP announcements, and so need the fence: nftables rules that drop announcements while this host has no lease.
		names = append(names, v.Interface, v.ViaInterface, v.Uplink)
		needsFence[v.Interface] = true
		needsFence[v.ViaInterface] = true
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if name == "" {
			continue
		}
		now := w.host.Link(name)
		w.mu.Lock()
		same := w.links[name] == now
		w.mu.Unlock()
		if same {
			continue
		}
		// Fence the interface before the election can grant a VIP: it may have been recreated since it was last up.
		if now.Fault == "" && needsFence[name] { // no Fault: the interface is up
			w.tryFenceInterface(ctx, name)
		}
		w.mu.Lock()
		w.links[name] = now
		w.mu.Unlock()
		w.kick.Kick()
		changed = true
	}
	return changed
}

// resolveInterfaces finds each VIP's interfaces, or the reason why this host cannot hold the VIP. It reports whether the result
// has changed.
func (w *watch) resolveInterfaces() (changed bool, err error) {
	if w.voteOnly {
		return false, nil
	}
	hostInterfaces, err := w.host.Interfaces()
	if err != nil {
		return false, err
	}
	w.mu.Lock()
	w.hostInterfaces = hostInterfaces
	w.mu.Unlock()
	for _, configured := range w.configured {
		name := configured.Addr.String()
		before := w.current(configured)
		now, err := w.resolve(configured, before, hostInterfaces)
		fault := ""
		if err != nil {
			fault = err.Error() + "; this gateway is not eligible to hold it"
		}
		moved := now.Interface != before.Interface || now.ViaInterface != before.ViaInterface
		if moved && before.InterfacesKnown() { // a holder must take its addresses off the former interface
			w.setIneligibleFor(now, "its subnet has moved to another interface", minIneligible)
		}
		w.mu.Lock()
		faultChanged := (w.misconfigured[name] == "") != (fault == "")
		w.resolved[name] = now
		w.misconfigured[name] = fault
		w.lacksInterface[name] = !now.OnInterfaces(hostInterfaces)
		w.mu.Unlock()
		switch {
		case w.exclusions.excludes(configured): // the VIP is limited to other nodes, so there is nothing to report
		case faultChanged && err != nil:
			w.log.Error("VIP cannot be held here", "vip", configured.String(), "error", err)
		case faultChanged:
			w.log.Info("VIP can now be held here", "vip", now.String())
		}
		changed = changed || moved || faultChanged
	}
	return changed, nil
}

// resolve returns the VIP with the interfaces that it has now. configured is the VIP as its flag gives it, and before is the
// previous result. With an error, resolve returns before.
//
// If no interface has the VIP's subnet, the VIP stays on its previous interface. A network manager removes the addresses for a
// moment when it restarts.
func (w *watch) resolve(configured, before vip.VIP, hostInterfaces []vip.Interface) (vip.VIP, error) {
	if err := w.host.CheckFamily(configured); err != nil {
		return before, err
	}
	now, err := vip.Resolve(configured, hostInterfaces)
	if err != nil {
		now, err = vip.Resolve(before, hostInterfaces)
	}
	if err == nil {
		err = checkUnused(configured, w.ownAddrs, w.routers)
	}
	if err != nil {
		return before, err
	}
	return now, nil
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

// current returns the VIP with the interfaces that it has now.
func (w *watch) current(v vip.VIP) vip.VIP {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.resolved[v.Addr.String()]
}

func (w *watch) vips() map[string]vip.VIP {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.resolved)
}

func (w *watch) interfaces() []vip.Interface {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.hostInterfaces
}

// holdable returns the VIPs whose interfaces exist here. It leaves out those that are limited to other nodes, by the option node=
// of --vip.
func (w *watch) holdable() (vips []vip.VIP) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(w.resolved)) {
		if v := w.resolved[name]; v.InterfacesKnown() && !w.lacksInterface[name] && !w.exclusions.excludes(v) {
			vips = append(vips, v)
		}
	}
	return vips
}

func (w *watch) problems() (problems []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, v := range w.configured {
		name := v.Addr.String()
		if fault := w.misconfigured[name]; fault != "" && !w.exclusions.excludes(v) {
			problems = append(problems, cluster.VIPUnplaceable.OnField(cluster.KindVIP.Named(name), "--vip", fault))
		}
	}
	return problems
}

// Outdated says how the host differs from what the gateway was set up with. The zero value means that it does not.
type Outdated struct {
	Why string
	// MayReturn is true if the change may undo itself: an address or a router has gone, as it does for a moment when a network
	// manager restarts.
	MayReturn bool
}

// CheckOwnAddrs reports whether a VIP has become this host's own primary address since the start, or has ceased to be one. The
// fence and the election must leave the host's own address alone, but read it only at the start. So a change needs a restart.
func (o *Owner) CheckOwnAddrs(h *layer2.Host) (Outdated, error) {
	own, err := h.PrimaryAddrs(vip.Addrs(o.cfg.VIPs))
	if err != nil {
		return Outdated{}, err
	}
	return describeChange(vip.Addrs(o.cfg.VIPs), o.watch.ownAddrs, own, "this host's own address"), nil
}

// CheckRouters is like CheckOwnAddrs, for the addresses of the host's routers. It lists all routes, which may take long.
func (o *Owner) CheckRouters(h *layer2.Host) (Outdated, error) {
	routers, err := h.Routers()
	if err != nil {
		return Outdated{}, err
	}
	// Ignore an address family that has no router now. Its default route may be missing only for a moment, and that does not free
	// the router's address.
	addrs := slices.DeleteFunc(vip.Addrs(o.cfg.VIPs), func(a netip.Addr) bool { return len(layer2.FamilyOf(a).Of(routers)) == 0 })
	return describeChange(addrs, o.watch.routers, routers, "this host's router"), nil
}

// describeChange describes one of addrs that has gained a role, such as "this host's router". If there is none, it describes one
// that has lost the role. before and now are the addresses with that role.
func describeChange(addrs, before, now []netip.Addr, role string) (lost Outdated) {
	for _, a := range addrs {
		switch is := slices.Contains(now, a); {
		case is == slices.Contains(before, a):
		case is:
			return Outdated{Why: fmt.Sprintf("%s has become %s", a, role)}
		default:
			lost = Outdated{Why: fmt.Sprintf("%s is no longer %s", a, role), MayReturn: true}
		}
	}
	return lost
}
