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
	"github.com/sallyport/sallyport/internal/priority"
)

// After a node's reboot, its agent fetches its pods' connections from the holder, and reports those that the node has lost. The
// holder then deletes their conntrack entries.

const (
	// maxListed limits the answer to one node.
	maxListed = 250_000
	// listingPauseFactor is the pause after a listing, as a multiple of its duration. Many nodes may boot at once.
	listingPauseFactor = 4
)

var errBusy = errors.New("the holder is listing another node's connections: try again")

// Connections implements holderapi.Nodes. It lists the open connections through the held VIPs of the pods on the node at from.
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
	priority.Ordinary(func() {
		_, err = conntrack.Filter{Zone: p.env.SNAT.Zone}.Dump(func(e *conntrack.Entry) bool {
			if o := e.Original; e.Open() && pods[o.Src] && held[p.env.Blocks.VIP(anchors.VIP(e.VIP()))] && len(open) < maxListed {
				open = append(open, holderapi.Connection{Pod: netip.AddrPortFrom(o.Src, o.SrcPort), Partner: netip.AddrPortFrom(o.Dst, o.DstPort)})
			}
			return false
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

// Lacking implements holderapi.Nodes. It returns those of a node's open connections that have no conntrack entry here. It
// reveals nothing about the pods of other nodes. A pod that the view lacks has no entry.
func (p *Probe) Lacking(from netip.Addr, open []holderapi.Connection) (lacking []holderapi.Connection, err error) {
	_, snap := p.env.Planned()
	node, err := nodeAt(snap, from)
	if err != nil {
		return nil, err
	}
	own := make(map[netip.Addr]bool, len(open))
	for _, c := range open {
		if !c.Pod.IsValid() || c.Partner.Addr().BitLen() != c.Pod.Addr().BitLen() {
			return nil, fmt.Errorf("%s to %s is no connection", c.Pod, c.Partner)
		}
		own[c.Pod.Addr()] = true
	}
	for i := range snap.Pods {
		for _, addr := range snap.Pods[i].Addrs {
			if snap.Pods[i].Node != node {
				delete(own, addr)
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
		case own[c.Pod.Addr()] && (err != nil || c.Protocol == 0 && !e.Open()):
			lacking = append(lacking, c)
		}
	}
	return lacking, nil
}

func tupleOf(c holderapi.Connection) conntrack.Tuple {
	t := conntrack.Tuple{Protocol: cmp.Or(c.Protocol, unix.IPPROTO_TCP), Src: c.Pod.Addr(), Dst: c.Partner.Addr()}
	return t.WithPorts(c.Pod.Port(), c.Partner.Port())
}

// SendTicket implements holderapi.Nodes. It sends the ticket to the node in a ping through the tunnel, from the VIP's inside
// address. The agent then presents the ticket, to prove that it owns the node's address.
func (p *Probe) SendTicket(inside, node netip.Addr, ticket []byte) error {
	_, snap := p.env.Planned()
	if _, err := nodeAt(snap, node); err != nil {
		return err
	}
	return nodeprobe.SendTicket(p.env.SNAT.Tunnel, inside, p.env.TunnelEndpoint(node.Is6()), node, ticket)
}

// podsAt returns the addresses of the selected pods on the node with the address.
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
