package nft

import (
	"encoding/binary"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// This file compiles a netfilter.LoadBalancer, which DNATs inbound connections to the endpoints of a Service, into one
// nftables map and one rule.

// bucketCount is the number of buckets for load balancing. A new connection draws a random bucket, and each endpoint of its
// destination port owns an equal range of buckets, give or take one.
const bucketCount = 1 << 16

// endpointElements returns the elements of the DNAT map for a set of load-balanced ports. Each element maps a range of
// buckets and a destination address, protocol and port to one endpoint. Adding or removing an endpoint changes only the
// elements of that port, and no rule. Ports with session affinity are handled in affinity.go.
func (w *wantedTable) endpointElements(s netfilter.LoadBalancer) elements {
	var list []element
	for _, p := range s.Ports {
		if !w.inFamily(p.Addr) || p.Affinity != 0 {
			continue
		}
		socket := rawSocket(p.Addr, p.Protocol, p.Port)
		for i, to := range p.By { // the port's endpoints
			first, end := i*bucketCount/len(p.By), (i+1)*bucketCount/len(p.By)
			raw := binary.BigEndian.AppendUint16(to.Addr().AsSlice(), to.Port())
			list = append(list, element{
				// The key is a range with both ends included. rawClass encodes any uint32, here a bucket.
				key:  key{rawClass(uint32(first)) + socket, rawClass(uint32(end-1)) + socket},
				data: string(append(raw, 0, 0)), // the port is padded to four bytes
			})
		}
	}
	return sortElements(list)
}

// loadBalanceRule returns the rule that draws a random bucket for a connection, and DNATs it to the endpoint found in the named
// map.
func (w *wantedTable) loadBalanceRule(mapName string) wire.Statement {
	endpoint := w.set(mapName, bucketEndpoint).At(w.endpointKey()...)
	return wire.All(wire.Protocol.OneOf(portProtocols...), w.family.DNATBy(endpoint))
}

// endpointKey returns the lookup key of the DNAT map. It uses ct protocol instead of meta l4proto, because nft 1.0.6 to 1.0.9
// cannot load a listing with the latter.
func (w *wantedTable) endpointKey() []wire.Field {
	return []wire.Field{wire.RandomBelow(bucketCount), w.family.Dst(), wire.ConnProtocol, wire.DstPort}
}

// endpointsMap returns the name of the DNAT map of the named LoadBalancer.
func endpointsMap(balancer string) string { return balancer + "-endpoints" }
