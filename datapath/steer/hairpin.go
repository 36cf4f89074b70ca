package steer

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

const hairpinSource = "hairpin-source" // the chain that masquerades these connections

// AddHairpin adds the rules for connections from this node's pods to a VIP. h.Callbacks are the VIPs' ports that a LoadBalancer
// Service serves. The rules DNAT such a connection to an endpoint of the port's Service, which makes it ordinary traffic between
// pods. Connections from pods that are not allowed go on to the holder, which drops and counts them.
func AddHairpin(t *nf.Table, cfg tunnel.Config, h cluster.Hairpin) {
	if len(h.Callbacks) == 0 {
		return
	}
	const vips, callers, endpoints, allowed = "hairpin-vips", "hairpin-callers", "hairpin", "hairpin-allowed"
	var addrs []netip.Addr
	for _, c := range h.Callbacks {
		addrs = append(addrs, c.VIP)
	}
	t.Sets = append(t.Sets, nf.Set{Name: vips, Addrs: cluster.SortedAddrs(addrs)})
	// The classifier, a lookup in nftables maps, yields 1 for a source that may connect to the port.
	isAllowed := func(cluster.PlannedCallback, netip.Prefix) uint32 { return 1 }
	t.Classifiers = append(t.Classifiers, cluster.CallerClassifier(callers, h.Callbacks, isAllowed))
	t.LoadBalancers = append(t.LoadBalancers, cluster.CallbackDNAT(endpoints, h.Callbacks))
	t.Chains = append(t.Chains,
		// Match only packets without Sallyport's fwmark bits. A packet that has them belongs to a gateway on this host.
		nf.Chain{Name: "hairpin", Hook: nf.PreroutingNAT, Rules: []nf.Rule{
			{
				Match:  nf.Match{Mark: &nf.Masked{Mask: cfg.Marks.Mask}, NotIn: cfg.Device, DstSet: vips},
				Action: nf.Goto{Chain: "hairpin-call"},
			},
		}},
		nf.Chain{Name: "hairpin-call", Rules: []nf.Rule{{Action: nf.Classify{By: callers, To: map[uint32]string{1: allowed}}}}},
		nf.Chain{Name: allowed, Rules: []nf.Rule{
			{Action: nf.DNAT{By: endpoints}},
			{Action: nf.Drop{}, Why: "no pod is ready: drop, so that the caller retries"},
		}},
		nf.Chain{Name: hairpinSource, Hook: nf.PostroutingNAT, Rules: []nf.Rule{
			{
				Match: nf.Match{HostZone: true, DstSet: KnownPodSet, OriginalDstSet: vips}, Action: nf.Masquerade{},
				Why: "an endpoint on this node could reply to the caller directly, or be the caller",
			},
		}},
	)
}
