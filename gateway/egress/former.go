package egress

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/lastview"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/plainfile"
	"github.com/sallyport/sallyport/vip/wayout"
)

const (
	// mostFormer limits the former partners, because each costs a kernel route and its lookups.
	mostFormer = 4096
	// pruneEvery also gives a standby the time to get its connections after a boot.
	pruneEvery = time.Minute
)

// former is a partner to which a VIP's connections have outlived their destination.
type former struct {
	VIP     netip.Addr `json:"vip"`
	Partner netip.Addr `json:"partner"`
}

// formerPartners keeps the ways of such connections. The host's own routes would lead them into another network, or its
// reverse-path filter would drop their replies. It has single addresses, because a removed CIDR can contain the cluster's.
type formerPartners struct {
	file string
	// connected returns the partners of the outbound connections.
	connected func() (map[former]bool, error)

	kept   []former
	pruned time.Time
	ways   map[bool][]wayout.Way // by address family, the shared ways of the last plan
}

// restore takes over from the previous gateway.
func (p *formerPartners) restore() error {
	p.pruned, p.ways = time.Now(), map[bool][]wayout.Way{}
	text, err := plainfile.Read(p.file, lastview.Most)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &p.kept)
}

// follow takes in the shared ways of an address family's next plan.
func (p *formerPartners) follow(v6 bool, ways []wayout.Way, now time.Time) error {
	lost := wayout.Lost(p.ways[v6], ways)
	prune := len(p.kept) > 0 && now.Sub(p.pruned) >= pruneEvery
	if len(lost) == 0 && !prune {
		p.ways[v6] = ways
		return nil
	}
	connected, err := p.connected()
	if err != nil {
		return err
	}
	kept := slices.DeleteFunc(slices.Clone(p.kept), func(f former) bool { return prune && !connected[f] })
	for f := range connected {
		if len(kept) < mostFormer && wayout.To(lost, f.Partner) != "" && !slices.Contains(kept, f) {
			kept = append(kept, f)
		}
	}
	if p.ways[v6] = ways; prune || len(p.kept) == 0 {
		p.pruned = now
	}
	if slices.Equal(kept, p.kept) {
		return nil
	}
	p.kept = kept
	text, err := json.Marshal(kept)
	return errors.Join(err, atomicfile.Write(p.file, 0o600, text))
}

// into adds a route without a name for each former partner that no route has. The plan is of one address family.
func (p *formerPartners) into(v6 bool, plan cluster.Plan) cluster.Plan {
	current := plan.Routes
	plan.Routes = slices.Clip(current)
	for _, f := range p.kept {
		has := func(r cluster.PlannedRoute) bool {
			return slices.ContainsFunc(r.Destinations, func(d cluster.Destination) bool { return d.Contains(f.Partner) })
		}
		if f.Partner.IsValid() && f.Partner.Is6() == v6 && !slices.ContainsFunc(current, has) {
			to := cluster.Destination{CIDR: netip.PrefixFrom(f.Partner, f.Partner.BitLen())}
			plan.Routes = append(plan.Routes, cluster.PlannedRoute{VIPs: []netip.Addr{f.VIP}, Destinations: []cluster.Destination{to}})
		}
	}
	return plan
}

// connected is formerPartners.connected.
func (o *Routes) connected() (map[former]bool, error) {
	found, anchors := map[former]bool{}, conntrack.AnchorsOf(o.env.Ways)
	_, err := conntrack.Filter{Zone: o.env.SNAT.Zone}.Dump(func(e *conntrack.Entry) bool {
		if e.Zone == o.env.SNAT.Zone && !e.Callback() && !e.Over() {
			found[former{o.env.Blocks.VIP(anchors.VIP(e.VIP())), e.Original.Dst}] = true
		}
		return false
	})
	return found, err
}
