package steer

import (
	"slices"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// A route may list a Service's ClusterIP, such as 10.96.0.7, as a destination. kube-proxy may DNAT a packet for it to an endpoint
// outside the cluster, such as 203.0.113.9. Routes match after DNAT. So unless one of the pod's routes lists that endpoint too,
// the packet would leave with the node's IP. This file adds the rules that reject it instead.

// ByClusterIP names the counter and the chain of those rejected packets.
const ByClusterIP = "held_cluster_ip"

// RejectClusterIPs adds those rules to t. They come after the route lookups, so they see only packets that no route has matched.
// A packet is rejected if its destination was in clusterIPs.Listed before DNAT, and is outside the cluster (clusterIPs.Outside)
// after DNAT. DNS and exemptions.APIServers stay reachable. The other fields of exemptions are not used.
func RejectClusterIPs(t *nf.Table, clusterIPs cluster.ClusterIPs, exemptions cluster.Routeless) {
	if len(clusterIPs.Listed.Sources) == 0 {
		return
	}
	const listed, endpoints = "cluster-ips", "endpoints"
	clusterIPs.Listed.Name, clusterIPs.Listed.BeforeDNAT = listed, true
	lookUpListed := nf.Classify{By: listed, To: map[uint32]string{1: listed}} // a match in Listed always has the value 1
	for i := range t.Chains {
		switch chain := &t.Chains[i]; {
		case chain.Hook == nf.PreroutingTranslated:
			routeLookupIndex := slices.IndexFunc(chain.Rules, func(r nf.Rule) bool {
				a, is := r.Action.(nf.Classify)
				return is && a.By == routeClassifier
			})
			chain.Rules = slices.Insert(chain.Rules, routeLookupIndex+1, nf.Rule{Match: nf.Match{DNATed: true}, Action: lookUpListed})
		case chain.Name == fromIPVS: // no match on DNATed here: IPVS does not use netfilter's NAT
			chain.Rules = append(chain.Rules, nf.Rule{Action: lookUpListed})
		}
	}
	t.Classifiers = append(t.Classifiers, clusterIPs.Listed,
		nf.Classifier{Name: endpoints, DefaultTargets: []nf.Target{{CIDR: clusterIPs.Outside.CIDR, Value: clusterIPs.Outside.Value}}, Except: clusterIPs.Outside.Except})
	t.Counters = append(t.Counters, ByClusterIP)
	t.Chains = append(t.Chains,
		nf.Chain{Name: listed, Rules: append(exemptDNSAndAPIServer(exemptions), nf.Rule{Action: nf.Classify{By: endpoints, To: map[uint32]string{clusterIPs.Outside.Value: ByClusterIP}}})},
		nf.Chain{Name: ByClusterIP, Rules: []nf.Rule{{Count: ByClusterIP, Action: nf.Reject{}, Why: "the route lists the Service, and not its endpoint"}}},
	)
}
