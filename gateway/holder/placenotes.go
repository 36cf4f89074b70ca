package holder

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/vip"
)

// placementNotes returns the status notes about which gateway holds a VIP. They concern two options of --vip: node= restricts a
// VIP to some nodes, and prefer= names the nodes that it should return to. Spreading, the periodic rebalancing of the VIPs,
// carries out that return. A note says one of these:
//
//   - prefer= has no effect, because no gateway matches it or because spreading is off.
//   - The VIP does not return to this gateway, which has had a fault as its holder.
//   - The VIP may need node=, because the gateways are in several subnets.
func (o *Owner) placementNotes() (notes []cluster.Problem) {
	note := func(v vip.VIP, format string, args ...any) {
		notes = append(notes, cluster.VIPPlacement.OnField(cluster.KindVIP.Named(v.Addr.String()), "--vip", fmt.Sprintf(
			format, args...)))
	}
	var gateways []netip.Addr
	for _, m := range o.cfg.Gossip.Members() {
		gateways = append(gateways, m.Addr.Addr())
	}
	candidates, ifaces := o.roster(), o.watch.interfaces()
	for _, v := range o.cfg.VIPs {
		switch {
		case v.Prefer == nil || o.State(v.Addr).Role != election.Holder: // only the holder reports on prefer=
		case len(candidates.preferred(v)) == 0:
			note(v, "prefer= has no effect, because none of the VIP's gateways runs on a node that matches %s: correct prefer=, or label a gateway's node", v.Prefer)
		case o.spreadSlot == 0 && !slices.Contains(candidates.preferred(v).names(), o.cfg.Name): // spreading is off
			note(v, "it does not return to a node that matches %s, because spreading is off: run `sallyport handover`, or turn --spread on", v.Prefer)
		}
		// Distrusted means that this gateway has had a fault as the VIP's holder. If a fault is still reported, that already
		// explains why the VIP stays away, and no note is needed.
		if state := o.State(v.Addr); state.Distrusted && state.Role != election.Holder && o.watch.faultsOf(v.Addr) == 0 {
			note(v, "it does not return to gateway %s by itself, because that host's firewall or switch port has dropped its traffic: after the repair, run `sallyport handover --vip %s --to %[1]s`",
				o.cfg.Name, v.Addr)
		}
		if v.MayBeElsewhere(ifaces, gateways) {
			note(v, "it is in no subnet of %s on Node %s, and the gateways are in several subnets: if only some of them are on the VIP's network, name their nodes with node=",
				v.Interface, o.cfg.NodeName)
		}
	}
	return notes
}
