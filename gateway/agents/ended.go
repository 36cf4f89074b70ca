package agents

import (
	"errors"
	"io/fs"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/holderapi"
)

// A gateway may end a connection that the pod's route still allows, because its egress IP has passed to another tenant.
// Conntrack picks the next segment up with the route's new address, and a partner's firewall may drop that silently. So the
// gateway sends a notice, upon which the agents fetch these connections and reset them.

// endedKeptFor is how long the agents can fetch an ended connection. It covers an agent's restart.
const endedKeptFor = time.Minute

// endedConnections has the TCP connections that this gateway has ended lately.
type endedConnections struct {
	mu    sync.Mutex
	byVIP map[netip.Addr][]holderapi.Connection // the oldest first
}

// add remembers the connections for endedKeptFor.
func (e *endedConnections) add(vip netip.Addr, connections []holderapi.Connection) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byVIP == nil {
		e.byVIP = map[netip.Addr][]holderapi.Connection{}
	}
	e.byVIP[vip] = append(e.byVIP[vip], connections...)
	time.AfterFunc(endedKeptFor, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.byVIP[vip] = slices.Clone(e.byVIP[vip][len(connections):])
	})
}

// of returns a VIP's connections. The caller must not change them.
func (e *endedConnections) of(vip netip.Addr) []holderapi.Connection {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.byVIP[vip]
}

// NotifyEnded has the agents reset TCP connections of a VIP, whose conntrack entries this gateway has deleted.
func (p *Probe) NotifyEnded(vip netip.Addr, ended []conntrack.Tuple) {
	connections := make([]holderapi.Connection, len(ended))
	for i, t := range ended {
		connections[i] = connectionOf(t)
	}
	p.ended.add(vip, connections)
	p.NotifyEntriesDeleted(vip)
}

// WithoutEnded returns the entries, less those of the VIP's connections that this gateway has ended lately.
func (p *Probe) WithoutEnded(vip netip.Addr, entries []conntrack.Entry) []conntrack.Entry {
	isEnded := map[holderapi.Connection]bool{}
	for _, c := range p.ended.of(vip) {
		isEnded[c] = true
	}
	return slices.DeleteFunc(slices.Clone(entries), func(e conntrack.Entry) bool { return isEnded[connectionOf(e.Original)] })
}

// Ended implements holderapi.Nodes. It spares a connection whose ports the pod has used again, or that works again.
func (p *Probe) Ended(from, vip netip.Addr) (ended []holderapi.Connection, err error) {
	candidates := p.ended.of(vip)
	if len(candidates) == 0 {
		return nil, nil
	}
	pods, err := p.podsAt(from)
	if err != nil {
		return nil, err
	}
	table, err := conntrack.NewWriter()
	if err != nil {
		return nil, err
	}
	defer table.Close()
	for _, c := range candidates {
		if !pods[c.Pod.Addr()] {
			continue
		}
		e, err := table.Find(tupleOf(c), p.env.SNAT.Zone)
		hasNoEntry := errors.Is(err, fs.ErrNotExist)
		if err != nil && !hasNoEntry {
			return nil, err
		}
		isPickedUpInVain := e.Open() && e.Status&conntrack.SeenReply == 0
		if hasNoEntry || isPickedUpInVain {
			ended = append(ended, c)
		}
	}
	return ended, nil
}
