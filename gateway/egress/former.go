package egress

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/vip/sourceroute"
)

// A connection may last after its destination has been removed from the EgressRoute. Its packets must still leave by the VIP's
// interface. So the gateway keeps a kernel route to the partner's address until the connections have ended. Such a partner is a
// "former partner".

const (
	// maxFormerPartners limits the former partners, because each costs a kernel route and its lookups.
	maxFormerPartners = 4096
	// pruneEvery is how often former partners without connections are removed. The first removal waits that long too, which
	// gives a standby the time to receive its conntrack entries after a boot.
	pruneEvery = time.Minute
	// heldPollEvery is how often recoverFormerPartners looks for a VIP that the gateway has begun to hold.
	heldPollEvery = 250 * time.Millisecond
)

// vipPartner is a VIP, and the address of a partner to which it has connections.
type vipPartner struct {
	VIP     netip.Addr `json:"vip"`
	Partner netip.Addr `json:"partner"`
}

// isDestinationOf reports whether the partner is a destination of one of the EgressRoutes.
func (f vipPartner) isDestinationOf(routes []cluster.PlannedRoute) bool {
	return slices.ContainsFunc(routes, func(r cluster.PlannedRoute) bool {
		return slices.ContainsFunc(r.Destinations, func(d cluster.Destination) bool { return d.Contains(f.Partner) })
	})
}

// formerPartners keeps kernel routes for the former partners. Without them, the host's own routes would send their connections
// into another network, or its reverse-path filter would drop the replies. It keeps single addresses instead of the removed
// CIDR, because that CIDR can contain the cluster's own addresses.
//
// The kernel routes are in the "shared table": the routing table that has the destinations of all VIPs (see package
// sourceroute).
type formerPartners struct {
	file string
	// connectedPartners returns the partners of the outbound connections.
	connectedPartners func() (map[vipPartner]bool, error)

	// recovered has the former partners from before this gateway started, each with the name of its VIP's interface.
	// recoverFromConntrack adds them, and update moves them to kept.
	recovered sync.Map

	kept               []vipPartner                        // the current former partners
	pruneIntervalStart time.Time                           // when the interval until the next pruning began
	routes             map[inet.Family][]sourceroute.Route // by address family, the shared table's routes for the last plan
}

// load reads the former partners that the previous gateway process has saved.
func (p *formerPartners) load() error {
	p.pruneIntervalStart, p.routes = time.Now(), map[inet.Family][]sourceroute.Route{}
	text, err := safefile.Read(p.file, savedview.MaxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &p.kept)
}

// update maintains the list of former partners, and saves it. routes are the shared table's new kernel routes for one address
// family. A partner is added if it has connections, and its kernel route has gone since the last call. Every pruneEvery, the
// partners without connections are removed.
func (p *formerPartners) update(family inet.Family, routes []sourceroute.Route, now time.Time) error {
	lostRoutes := sourceroute.Lost(p.routes[family], routes)
	prune := len(p.kept) > 0 && now.Sub(p.pruneIntervalStart) >= pruneEvery
	// Treat each recovered partner as if it had just lost its kernel route.
	for f, iface := range p.recovered.Range {
		if addr := f.(vipPartner).Partner; family.Has(addr) {
			p.recovered.Delete(f)
			lostRoutes = append(lostRoutes, sourceroute.Route{Dst: netip.PrefixFrom(addr, addr.BitLen()), Interface: iface.(string)})
		}
	}
	if len(lostRoutes) == 0 && !prune {
		p.routes[family] = routes
		return nil
	}
	connectedPartners, err := p.connectedPartners()
	if err != nil {
		return err
	}
	kept := slices.DeleteFunc(slices.Clone(p.kept), func(f vipPartner) bool { return prune && !connectedPartners[f] })
	for f := range connectedPartners {
		// Keep the partner if one of the lost routes covered it. sourceroute.To then returns that route's interface.
		if len(kept) < maxFormerPartners && sourceroute.To(lostRoutes, f.Partner) != "" && !slices.Contains(kept, f) {
			kept = append(kept, f)
		}
	}
	// Restart the interval after a pruning, and also if the list was empty, so that its first entries get a whole interval.
	if p.routes[family] = routes; prune || len(p.kept) == 0 {
		p.pruneIntervalStart = now
	}
	if slices.Equal(kept, p.kept) {
		return nil
	}
	p.kept = kept
	text, err := json.Marshal(kept)
	return errors.Join(err, atomicfile.Write(p.file, 0o600, text))
}

// addToPlan makes the former partners get their kernel routes. For each, it adds a nameless EgressRoute to the plan, with the
// partner as its only destination. It skips a partner that a real EgressRoute has again. The plan is of one address family.
func (p *formerPartners) addToPlan(family inet.Family, plan cluster.Plan) cluster.Plan {
	current := plan.Routes
	plan.Routes = slices.Clip(current)
	for _, f := range p.kept {
		if f.Partner.IsValid() && family.Has(f.Partner) && !f.isDestinationOf(current) {
			to := cluster.Destination{CIDR: netip.PrefixFrom(f.Partner, f.Partner.BitLen())}
			plan.Routes = append(plan.Routes, cluster.PlannedRoute{VIPs: []netip.Addr{f.VIP}, Destinations: []cluster.Destination{to}})
		}
	}
	return plan
}

// connectedPartners returns the VIP and partner of each outbound connection in conntrack that has not closed.
func (o *Routes) connectedPartners() (map[vipPartner]bool, error) {
	found, anchors := map[vipPartner]bool{}, conntrack.AnchorsOf(o.env.PolicyRoutes)
	_, err := conntrack.Filter{Zone: o.env.SNAT.Zone}.Dump(func(e *conntrack.Entry) bool {
		if e.Zone == o.env.SNAT.Zone && !e.Callback() && !e.Over() {
			// e.VIP() is the address that the connection is SNATed to, which need not be the VIP. anchors.VIP maps a cloud's
			// private address back to its VIP. Blocks.VIP does the same for a further egress IP that moves with a VIP.
			found[vipPartner{o.env.Blocks.VIP(anchors.VIP(e.VIP())), e.Original.Dst}] = true
		}
		return false // Dump need not collect the entry
	})
	return found, err
}

// recoverFormerPartners finds the partners whose destinations were removed before this gateway started. It looks when the gateway
// first holds a VIP, because it then has the VIP's connections.
func (o *Routes) recoverFormerPartners(ctx context.Context) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	done := map[netip.Addr]bool{}
	reconcile.Every(ctx, heldPollEvery, func(context.Context) {
		interfaces, held := map[netip.Addr]string{}, o.env.Held()
		for _, v := range o.env.Owner.Holdable() { // v.Outside() is the interface towards the partners
			if held[v.Addr] && !done[v.Addr] && v.Outside() != "" {
				interfaces[v.Addr], done[v.Addr] = v.Outside(), true
			}
		}
		if len(interfaces) > 0 {
			o.recoverFromConntrack(interfaces)
		}
		if len(done) == len(o.env.VIPs) {
			end()
		}
	})
}

// recoverFromConntrack finds the former partners of the given VIPs in conntrack. interfaces has each VIP's interface. A
// partner needs a kernel route only if the host's own routes would send its packets out of another interface.
func (o *Routes) recoverFromConntrack(interfaces map[netip.Addr]string) {
	connectedPartners, err := o.connectedPartners()
	if err != nil {
		o.env.Log.Warn("cannot keep the routes to removed destinations", "error", err)
	}
	plan, _ := o.env.Planned()
	found := 0
	for f := range connectedPartners {
		if iface := interfaces[f.VIP]; iface != "" && found < maxFormerPartners && !f.isDestinationOf(plan.Routes) {
			if hostRoute, err := o.env.Tunnel.Lookup(f.Partner, 0); err == nil && hostRoute.Device != iface {
				o.former.recovered.Store(f, iface)
				found++
			}
		}
	}
	if found > 0 {
		o.NoteHostChange() // asks for an apply, which calls update
	}
}
