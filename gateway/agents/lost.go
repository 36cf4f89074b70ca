package agents

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer/nodeprobe"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/priority"
)

// After a node's reboot, its agent fetches its pods' connections from the holder, and reports those that the node has lost. The
// holder then deletes their conntrack entries. After a failover the comparison also goes the other way: the agent asks which of
// its connections the new holder lacks.

const (
	// maxListed is the most connections that Connections returns to one node.
	maxListed = 250_000
	// After Connections has dumped the conntrack table, it rejects further calls for listingPauseFactor times as long as the
	// dump took. That limits the CPU time if many nodes boot at once.
	listingPauseFactor = 4
)

var errBusy = errors.New("the holder is listing another node's connections: try again")

// Connections implements holderapi.Nodes. It lists the open TCP connections that the pods of one node have through the VIPs
// that this gateway holds. from is that node's address.
func (p *Probe) Connections(from netip.Addr) (open []holderapi.Connection, err error) {
	if !p.listingConnections.TryLock() {
		return nil, errBusy
	}
	began := time.Now()
	defer func() { time.AfterFunc(listingPauseFactor*time.Since(began), p.listingConnections.Unlock) }()
	pods, err := p.podsAt(from)
	if len(pods) == 0 {
		return nil, err
	}
	held := p.env.Held()
	anchors := conntrack.AnchorsOf(p.env.PolicyRoutes)
	// The dump is long work, so it runs on a thread of normal priority, where it cannot delay the election.
	priority.Ordinary(func() {
		_, err = conntrack.Filter{Zone: p.env.SNAT.Zone}.Dump(func(e *conntrack.Entry) bool {
			// The entry's SNAT address may be a private address that a cloud maps to the VIP (an anchor), or one of the further
			// egress IPs that move with the VIP (its block). Both are mapped back to the VIP.
			o := e.Original
			isWanted := e.Open() && pods[o.Src] && held[p.env.Blocks.VIP(anchors.VIP(e.VIP()))]
			if isWanted && len(open) < maxListed {
				open = append(open, connectionOf(o))
			}
			return false // Dump need not keep the entry
		})
	})
	return open, err
}

// Forget implements holderapi.Nodes. It deletes the conntrack entries of connections that a node has lost. Replication deletes
// them on the standbys.
func (p *Probe) Forget(from netip.Addr, lost []holderapi.Connection) error {
	pods, err := p.podsAt(from)
	if err != nil {
		return err
	}
	entries := make([]conntrack.Entry, len(lost))
	for i, c := range lost {
		if !pods[c.Pod.Addr()] || c.Partner.Addr().BitLen() != c.Pod.Addr().BitLen() {
			return fmt.Errorf("%s to %s is no connection of a pod on the Node at %s", c.Pod, c.Partner, from)
		}
		entries[i] = conntrack.Entry{Zone: p.env.SNAT.Zone, Original: tupleOf(c)}
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer table.Close()
	return table.Delete(entries)
}

// Lacking implements holderapi.Nodes. It returns those of a node's open connections that have no conntrack entry here. It leaves
// out the connections of pods that are known to be on another node, so that it reveals nothing about them. A connection from an
// address of no known pod is returned.
func (p *Probe) Lacking(from netip.Addr, open []holderapi.Connection) (lacking []holderapi.Connection, err error) {
	_, snap := p.env.Planned()
	node, err := nodeAt(snap, from)
	if err != nil {
		return nil, err
	}
	mayReveal := make(map[netip.Addr]bool, len(open))
	for _, c := range open {
		if !c.Pod.IsValid() || c.Partner.Addr().BitLen() != c.Pod.Addr().BitLen() {
			return nil, fmt.Errorf("%s to %s is no connection", c.Pod, c.Partner)
		}
		mayReveal[c.Pod.Addr()] = true
	}
	for i := range snap.Pods {
		for _, addr := range snap.Pods[i].Addrs {
			if snap.Pods[i].Node != node {
				delete(mayReveal, addr)
			}
		}
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return nil, err
	}
	defer table.Close()
	for _, c := range open {
		switch e, err := table.Find(tupleOf(c), p.env.SNAT.Zone); {
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			return nil, err
		case mayReveal[c.Pod.Addr()] && (err != nil || isClosedTCP(c, &e)):
			lacking = append(lacking, c)
		}
	}
	return lacking, nil
}

// isClosedTCP reports whether the connection is TCP, which has the Protocol 0 here, and its entry is closed.
func isClosedTCP(c holderapi.Connection, e *conntrack.Entry) bool {
	return c.Protocol == 0 && !e.Open()
}

// connectionOf returns the TCP connection with the tuple.
func connectionOf(t conntrack.Tuple) holderapi.Connection {
	return holderapi.Connection{Pod: netip.AddrPortFrom(t.Src, t.SrcPort), Partner: netip.AddrPortFrom(t.Dst, t.DstPort)}
}

func tupleOf(c holderapi.Connection) conntrack.Tuple {
	t := conntrack.Tuple{Protocol: cmp.Or(c.Protocol, unix.IPPROTO_TCP), Src: c.Pod.Addr(), Dst: c.Partner.Addr()}
	return t.WithPorts(c.Pod.Port(), c.Partner.Port())
}

// SendTicket implements holderapi.Nodes. It sends the ticket, a secret, to the node in a ping through the tunnel. The argument
// inside is the ping's source: the address to which nodes tunnel the VIP's packets. The agent then presents the ticket, to prove
// that it owns the node's address.
func (p *Probe) SendTicket(inside, node netip.Addr, ticket []byte) error {
	_, snap := p.env.Planned()
	if _, err := nodeAt(snap, node); err != nil {
		return err
	}
	return nodeprobe.SendTicket(p.env.SNAT.Tunnel, inside, p.env.TunnelEndpoint(inet.FamilyOf(node)), node, ticket)
}

// podsAt returns the addresses of the selected pods on the node with the address. It leaves out disputed addresses, which two
// live pods claim.
func (p *Probe) podsAt(addr netip.Addr) (map[netip.Addr]bool, error) {
	plan, snap := p.env.Planned()
	node, err := nodeAt(snap, addr)
	if err != nil {
		return nil, err
	}
	pods := map[netip.Addr]bool{}
	for i := range plan.Pods {
		if pod := &plan.Pods[i]; pod.Node == node && !pod.Disputed {
			pods[pod.Addr] = true
		}
	}
	return pods, nil
}
