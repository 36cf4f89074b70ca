package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ByIPVS names the counter, and the chain, of the packets to a route's destination that came through an IPVS Service. They cannot
// be steered into the tunnel, because IPVS translates them after Sallyport's rules. So they are dropped.
const ByIPVS = "held_ipvs"

// addIPVS adds the rules that drop the packets which ByIPVS counts, and that apply the holds to an IPVS Service's endpoint. They
// use the output hook, which a pod's packet passes after IPVS has translated its destination (net/netfilter/ipvs/ip_vs_xmit.c,
// ip_vs_nat_send_or_cont). Every tunnel packet passes that hook too, so only a node with IPVS gets these rules.
func (b *builder) addIPVS(t *nf.Table) {
	const fromIPVS = "from-ipvs"
	t.Classifiers = append(t.Classifiers, b.anyRoute(fromIPVS))
	t.Chains = append(t.Chains,
		nf.Chain{Name: "ipvs-output", Hook: nf.OutputFilter, Rules: []nf.Rule{
			// Packets of this node's pods that do not enter the tunnel.
			{Match: nf.Match{SrcSet: KnownPodSet, NotOut: b.Tunnel.Device}, Action: nf.Goto{Chain: fromIPVS}},
		}},
		nf.Chain{Name: fromIPVS, Rules: slices.Concat(b.spareDNSAndAPI(), []nf.Rule{
			{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
			// Let a connection pass that already has the ct mark of a VIP. Other software may set the same bits, so the mark
			// counts only for the pods that a route selects or has selected (senderSet).
			{
				Match:  nf.Match{SrcSet: senderSet, ConnMarkIn: &nf.MaskedValues{Mask: b.noMark.Mask, Values: b.Marked.Values}},
				Action: nf.Return{},
			},
			{Action: nf.Classify{By: fromIPVS, To: map[uint32]string{cluster.Matched: ByIPVS}}},
			{Match: nf.Match{State: nf.Established}, Action: nf.Return{}},
			// No match on DNATed follows, because IPVS does not use netfilter's NAT.
		}, b.enterHolds(nf.Match{}, func(h cluster.Hold) bool { return !h.IfMasqueraded }))},
		nf.Chain{Name: ByIPVS, Rules: []nf.Rule{{Count: ByIPVS, Action: nf.Drop{}}}},
	)
}
