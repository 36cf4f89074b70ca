package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// ByClusterIP names a counter of rejected packets. It counts this case: a route lists a Service's ClusterIP as a destination,
// and kube-proxy DNATs the packet to an endpoint outside the cluster that none of the pod's routes lists. Routes match after
// DNAT, so none steers the packet, and it would leave with the node's IP.
const ByClusterIP = "held_cluster_ip"

// RejectClusterIPs adds the rules that reject the packets which ByClusterIP counts. The rules come after the route lookups of
// Table and DropFromIPVS. They look up the destination twice: before DNAT in c.Listed (the routes' ClusterIPs), and after DNAT
// in c.Outside (all addresses outside the cluster). DNS and the API servers stay reachable. s is used only for its list of API
// servers.
func RejectClusterIPs(t *nf.Table, c cluster.ClusterIPs, s cluster.Routeless) {
	if len(c.Listed.Sources) == 0 {
		return
	}
	const listed, endpoints = "cluster-ips", "endpoints"
	c.Listed.Name, c.Listed.BeforeDNAT = listed, true
	find := nf.Classify{By: listed, To: map[uint32]string{1: listed}} // every match in c.Listed has the value 1
	for i := range t.Chains {
		switch chain := &t.Chains[i]; {
		case chain.Hook == nf.PreroutingTranslated:
			routeLookupIndex := slices.IndexFunc(chain.Rules, func(r nf.Rule) bool {
				a, is := r.Action.(nf.Classify)
				return is && a.By == routeClassifier
			})
			chain.Rules = slices.Insert(chain.Rules, routeLookupIndex+1, nf.Rule{Match: nf.Match{DNATed: true}, Action: find})
		case chain.Name == fromIPVS: // no match on DNATed here: IPVS does not use netfilter's NAT
			chain.Rules = append(chain.Rules, nf.Rule{Action: find})
		}
	}
	t.Classifiers = append(t.Classifiers, c.Listed,
		nf.Classifier{Name: endpoints, DefaultTargets: []nf.Target{{CIDR: c.Outside.CIDR, Value: c.Outside.Value}}, Except: c.Outside.Except})
	t.Counters = append(t.Counters, ByClusterIP)
	t.Chains = append(t.Chains,
		nf.Chain{Name: listed, Rules: append(exemptDNSAndAPIServer(s), nf.Rule{Action: nf.Classify{By: endpoints, To: map[uint32]string{c.Outside.Value: ByClusterIP}}})},
		nf.Chain{Name: ByClusterIP, Rules: []nf.Rule{{Count: ByClusterIP, Action: nf.Reject{}, Why: "the route lists the Service, and not its endpoint"}}},
	)
}
