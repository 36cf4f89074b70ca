package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ByIPVS names the counter, and the chain, of the packets to a route's destination that came through an IPVS Service. They cannot
// be steered into the tunnel, because IPVS translates them after Sallyport's rules. So they are dropped.
const ByIPVS = "held_ipvs"

const fromIPVS = "from-ipvs"

// DropFromIPVS adds the rules that drop the packets which ByIPVS counts. It uses the output hook, which a pod's packet passes
// after IPVS has translated its destination (net/netfilter/ipvs/ip_vs_xmit.c, ip_vs_nat_send_or_cont). Every tunnel packet passes
// that hook too, so only a node with IPVS gets these rules. routeless supplies only the API servers' addresses, which stay
// reachable. marked has the ct marks that the agent gives to steered connections.
func DropFromIPVS(t *nf.Table, cfg tunnel.Config, plan cluster.Plan, routeless cluster.Routeless, marked Marked) {
	// The classifier looks up a packet's source and destination, and yields found if any route matches.
	const found = 1
	t.Classifiers = append(t.Classifiers, cluster.LayeredClassifier(fromIPVS, plan, func(cluster.PlannedRoute) uint32 { return found }))
	t.Chains = append(t.Chains,
		nf.Chain{Name: "ipvs-output", Hook: nf.OutputFilter, Rules: []nf.Rule{
			// Packets of this node's pods that do not enter the tunnel.
			{Match: nf.Match{SrcSet: knownPodSet, NotOut: cfg.Device}, Action: nf.Goto{Chain: fromIPVS}},
		}},
		nf.Chain{Name: fromIPVS, Rules: slices.Concat(exemptDNSAndAPIServer(routeless), []nf.Rule{
			{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
			// Let a connection pass that already has the ct mark of a VIP. Other software may set the same bits, so the mark
			// counts only for the pods that a route selects or has selected (senderSet).
			{Match: nf.Match{SrcSet: senderSet, ConnMarkIn: &nf.MaskedValues{Mask: cfg.Marks.Mask, Values: marked.Values}}, Action: nf.Return{}},
			// If a route matches, go to the chain that counts and drops the packet.
			{Action: nf.Classify{By: fromIPVS, To: map[uint32]string{found: ByIPVS}}},
			// RejectClusterIPs and DropRouteless append rules to this chain. Established connections skip those.
			{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
		})},
		nf.Chain{Name: ByIPVS, Rules: []nf.Rule{{Count: ByIPVS, Action: nf.Drop{}}}},
	)
}
