package routed

import (
	"bytes"
	"maps"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/segment"
)

const (
	// rememberFor is how long a former gateway's host stays on the segment. The network may still deliver a VIP's packets to
	// that host.
	rememberFor = 10 * time.Minute
	// silentAfter is how long a living gateway may go unheard on the segment before that is a problem.
	silentAfter = 10 * time.Second
)

// members tracks which other hosts are on the segment, the VXLAN network on which routed and cloud VIPs live. These are the
// other gateways, and with a cloud VIP all nodes too.
type members struct {
	cfg        Config
	gateways   map[netip.Addr]*gateway
	nodes      []netip.Addr               // the nodes that the previous process had; used until the cluster state is known
	cloudCache cluster.Memo[cloudMembers] // the last result of withNodes
}

// cloudMembers are the members with a cloud VIP, which include the nodes.
type cloudMembers struct {
	segment.Members
	macs nodeMACs
}

// gateway is another gateway's host on the segment.
type gateway struct {
	name       string
	lastListed time.Time // when the gossip protocol last listed it as a member
	// quietSince is when its silence on the segment began. Each of its periodic hello frames resets this time. It is also
	// reset while gossip considers the gateway down, because its silence is then expected.
	quietSince time.Time
}

// nodeMACs has the MAC of each node on the segment, by each of its VXLAN endpoint addresses (IPv4 and IPv6).
type nodeMACs = map[netip.Addr]net.HardwareAddr

func newMembers(cfg Config, former segment.Members, now time.Time) members {
	m := members{cfg: cfg, gateways: map[netip.Addr]*gateway{}, nodes: former.Nodes}
	for _, addr := range former.Gateways {
		m.gateways[addr] = &gateway{lastListed: now, quietSince: now}
	}
	return m
}

// refresh updates the list of gateways from gossip, and returns the segment's members. nodesKnown is false until the cluster
// state, snap, has been loaded.
func (m *members) refresh(snap cluster.Snapshot, nodesKnown bool, now time.Time) (segment.Members, nodeMACs) {
	alive := map[netip.Addr]bool{}
	for _, member := range m.cfg.Members() {
		addr := member.Addr.Addr()
		// Skip this gateway itself, and those without an address of its family.
		if addr == m.cfg.NodeIP || !addr.IsValid() || addr.Is4() != m.cfg.NodeIP.Is4() {
			continue
		}
		if m.gateways[addr] == nil {
			m.gateways[addr] = &gateway{quietSince: now}
		}
		// Count the gateway as alive only if gossip has heard it within half of silentAfter. Otherwise one that has just died
		// would be reported as silent on the segment.
		if m.gateways[addr].lastListed = now; member.Alive && now.Sub(member.LastHeard) < silentAfter/2 {
			m.gateways[addr].name, alive[addr] = member.Name, true
		}
	}
	for addr, g := range m.gateways {
		if !alive[addr] { // a gateway that is down is expected to be silent
			g.quietSince = now
		}
		if now.Sub(g.lastListed) > rememberFor {
			delete(m.gateways, addr)
		}
	}
	all := segment.Members{Gateways: slices.SortedFunc(maps.Keys(m.gateways), netip.Addr.Compare)}
	if !slices.ContainsFunc(m.cfg.VIPs, func(v vip.VIP) bool { return v.Cloud }) {
		return all, nil
	}
	// The cache calls withNodes again only if all, snap.Nodes or nodesKnown has changed.
	c := m.cloudCache.Of(func() cloudMembers { return m.withNodes(all, snap, nodesKnown) }, all, snap.Nodes, nodesKnown)
	return c.Members, c.macs
}

// withNodes adds the cluster's nodes to all, and computes the MAC of each member. Until nodesKnown is true, it adds the nodes of
// the previous process instead. It also sets all.Sources, this host's own tunnel addresses.
func (m *members) withNodes(all segment.Members, snap cluster.Snapshot, nodesKnown bool) cloudMembers {
	macs := nodeMACs{}
	if all.Nodes, all.Sources = m.nodes, []netip.Addr{m.cfg.NodeIP}; nodesKnown {
		// A node has a VXLAN endpoint address in each family, but uses only one on the segment. Its MAC is derived from that one.
		// For example, ends maps both 10.0.0.2 and fd00::2 to 10.0.0.2 if the segment runs over IPv4.
		var ends map[netip.Addr]netip.Addr
		all.Nodes, all.Sources, ends = segment.NodesOf(snap, m.cfg.NodeName, m.cfg.NodeIP)
		for addr, end := range ends {
			macs[addr] = segment.MACOf(end)
		}
	}
	for _, end := range slices.Concat(all.Gateways, all.Nodes) {
		macs[end] = segment.MACOf(end)
	}
	return cloudMembers{all, macs}
}

// recordHeard records the gateways whose hello frames, with these source MACs, have arrived on the segment.
func (m *members) recordHeard(macs []net.HardwareAddr, now time.Time) {
	for addr, g := range m.gateways {
		if slices.ContainsFunc(macs, func(mac net.HardwareAddr) bool { return bytes.Equal(mac, segment.MACOf(addr)) }) {
			g.quietSince = now
		}
	}
}

// silent returns the names of the gateways that gossip reaches and the segment does not.
func (m *members) silent(now time.Time) (names []string) {
	for addr, g := range m.gateways {
		if now.Sub(g.quietSince) > silentAfter {
			names = append(names, g.name+" at "+addr.String())
		}
	}
	slices.Sort(names)
	return names
}
