package cluster

import (
	"maps"
	"net/netip"
	"slices"
)

// This file checks that the Nodes and zones that a gateway's flags name exist.

// UnknownVoters returns a problem for each name in --vote-only that no Node has. With a misspelt name, the gateway that should
// only vote would hold VIPs like any other.
func UnknownVoters(gateway string, voteOnly []string, nodes []Node) []Problem {
	var found problems
	for _, name := range voteOnly {
		if name != "" && !slices.ContainsFunc(nodes, func(n Node) bool { return n.Name == name }) {
			found.add(KindGateway.Named(gateway), "--vote-only", VoterUnknown,
				"there is no Node %q, so the name keeps no gateway from holding VIPs: give the name of the voter's Node", name)
		}
	}
	return found
}

// UnknownZones reports each VIP whose option zone= names a zone without a Node. The caller shows these as notes and not as
// faults, because a zone may be empty on purpose.
func UnknownZones(s Snapshot) []Problem {
	var found problems
	for _, vip := range slices.SortedFunc(maps.Keys(s.VIPZones), netip.Addr.Compare) {
		if zone := s.VIPZones[vip]; !slices.ContainsFunc(s.Nodes, func(n Node) bool { return n.Zone == zone }) {
			found.add(KindVIP.Named(vip.String()), "--vip", ZoneUnknown,
				"no Node is in zone %q, so no pod or gateway prefers the VIP: give the value of the Nodes' label topology.kubernetes.io/zone", zone)
		}
	}
	return found
}
