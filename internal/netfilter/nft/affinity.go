package nft

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Gateways of different releases must map a client to the same endpoint, so these two constants and the hash in ringOf
// are part of the protocol between them.
const (
	// ringPoints is how many points each endpoint has on the hash ring. With 32 points, two endpoints typically split the clients
	// about 56% to 44%.
	ringPoints = 32
	// ringSeed seeds the hash of a client's address. Without a seed the kernel draws a random one.
	ringSeed = 0x5a11
)

// affinity adds the chains and sets for the load-balanced ports that have session affinity. Each endpoint has a set of its
// clients' addresses, which is deleted with the endpoint. A client that is in no set gets its endpoint from a hash ring.
func (w *wantedTable) affinity(s netfilter.LoadBalancer) {
	// ports maps each address, protocol and port to its chain.
	ports, client := map[string]string{}, w.family.Src()
	for _, p := range s.Ports {
		// p.By has the port's endpoints. Ports with the same p.Group share their sets of clients.
		if !w.inFamily(p.Addr) || p.Affinity == 0 || len(p.By) == 0 {
			continue
		}
		port := wantedChain{name: digestName("affinity", s.Name, p.Addr, p.Protocol, p.Port)}
		chains := make([]string, len(p.By))
		for i, to := range p.By {
			// Each endpoint gets a set of the kind clients, whose elements time out, and a chain that DNATs to it.
			set := w.set(digestName("clients", s.Name, p.Addr, p.Group, to.Addr()), clients)
			w.sets[set.Name], chains[i] = wantedSet{kind: clients}, digestName("endpoint", port.name, to)
			port.rules = append(port.rules, w.kernelRule("send known clients to "+to.String(), "", set.Has(client), wire.Goto(chains[i])))
			w.chains = append(w.chains, wantedChain{name: chains[i], rules: []kernelRule{
				// A rule of its own: if the set is full, the update fails and ends its rule.
				w.kernelRule("remember the client", p.Group, set.Update(client, p.Affinity)),
				w.kernelRule("DNAT to "+to.String(), "", wire.Protocol.Is(wire.Byte(p.Protocol)), w.family.DNAT(to)),
			}})
		}
		// The last rule hashes a new client's address to a number below bucketCount. Each range of those numbers (an arc) leads
		// to one endpoint. arcs maps the first number of each range to that endpoint's chain.
		arcs := map[uint32]string{}
		for _, a := range ringOf(p.By) {
			arcs[uint32(a.first)] = chains[a.endpoint]
		}
		byHash := wire.GotoByRange(arcs, bucketCount, client.Hash(bucketCount, ringSeed))
		port.rules = append(port.rules, w.kernelRule("", "a client without session affinity yet", byHash))
		w.chains = append(w.chains, port)
		ports[rawSocket(p.Addr, p.Protocol, p.Port)] = port.name
	}
	entry := wantedChain{name: affinityChain(s.Name)}
	if len(ports) > 0 {
		byPort := wire.GotoBy(ports, w.family.Dst(), wire.Protocol, wire.DstPort)
		entry.rules = []kernelRule{w.kernelRule("choose a port with session affinity", "", byPort)}
	}
	w.chains = append(w.chains, entry)
}

// affinityChain names the chain that leads to a load balancer's ports with affinity.
func affinityChain(loadBalancer string) string { return loadBalancer + "-affinity" }

// arc is a range of hash values, below bucketCount, that lead to one endpoint. endpoint is an index into the list of endpoints.
type arc struct{ first, last, endpoint int }

// ringOf divides the hash values among the endpoints by consistent hashing: an endpoint that leaves gives up only its
// own values, and one that joins takes values only for itself. The points depend on the address alone, so all ports of
// a pod get the same clients.
func ringOf(endpoints []netip.AddrPort) []arc {
	var points []arc // a point has only last, its place on the ring; its arc begins after the previous point
	for i, to := range endpoints {
		for n := range ringPoints {
			sum := sha256.Sum256(append(to.Addr().AsSlice(), byte(n)))
			points = append(points, arc{last: int(binary.BigEndian.Uint16(sum[:])), endpoint: i})
		}
	}
	slices.SortFunc(points, func(a, b arc) int {
		return cmp.Or(cmp.Compare(a.last, b.last), endpoints[a.endpoint].Compare(endpoints[b.endpoint]))
	})
	var arcs []arc
	next := 0
	for _, p := range append(points, arc{last: bucketCount - 1, endpoint: points[0].endpoint}) { // the ring closes
		switch n := len(arcs); {
		case p.last < next: // two points have the same hash, and the first has won
		case n > 0 && arcs[n-1].endpoint == p.endpoint:
			arcs[n-1].last = p.last
		default:
			arcs = append(arcs, arc{next, p.last, p.endpoint})
		}
		next = p.last + 1
	}
	return arcs
}

// digestName returns a short name for an object that the parts identify.
func digestName(prefix string, parts ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, parts...))
	return fmt.Sprintf("%s-%x", prefix, sum[:8])
}
