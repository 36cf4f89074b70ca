package holder

import (
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// This file protects a host whose address is configured as a VIP by mistake. Two things would otherwise cut that host off. A
// gateway drops the packets to a VIP that belong to no SNATed connection. And its fence, a packet filter tied to the lease,
// blocks every VIP that it does not hold.
//
// Such an address is *occupied*: no gateway holds it, the fence leaves it alone, and it gets no rules. There are two kinds:
//
//   - A host's *own* address is always occupied.
//   - A *floating* address is one that software such as keepalived has added to a host. It is occupied unless the VIP is in
//     service already, which means that a route uses it and the gateways have announced it. So software that adds the address
//     later cannot stop the route's traffic.

// occupied is the list of occupied addresses.
type occupied struct {
	addrs []netip.Addr // the addresses to check: those of all VIPs
	// why returns what occupies an address, or "".
	why func(netip.Addr) string
	// exemptFromFence exempts an address from the fence, or ends the exemption.
	exemptFromFence func(addr netip.Addr, exempt bool) error
	changed         func() // must not block
	log             *slog.Logger

	updating sync.Mutex
	exempt   map[netip.Addr]bool

	mu   sync.Mutex
	list map[netip.Addr]string // why each address is occupied
}

// update recomputes the list, and exempts its addresses from the fence. If an exemption cannot be ended, its address stays in the
// list.
func (o *occupied) update() {
	o.updating.Lock()
	defer o.updating.Unlock()
	list := map[netip.Addr]string{}
	for _, addr := range o.addrs {
		why := o.why(addr)
		if exempt := why != ""; exempt != o.exempt[addr] {
			if err := o.exemptFromFence(addr, exempt); err == nil {
				o.exempt[addr] = exempt
			} else if exempt {
				o.log.Error("cannot exempt another host's address from the fence: its packets may be dropped here",
					"address", addr, "error", err)
			} else {
				why = "not fenced: " + err.Error()
			}
		}
		if why != "" {
			list[addr] = why
		}
	}
	o.mu.Lock()
	same := maps.Equal(o.list, list)
	o.list = list
	o.mu.Unlock()
	if !same {
		o.changed()
	}
}

// of returns why a VIP is occupied, or "". It also checks the VIP's via= address (an option of --vip): a second floating address,
// to which nodes send their tunnel packets.
func (o *occupied) of(v vip.VIP) string {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, addr := range v.Addrs() {
		if why := o.list[addr]; why != "" {
			return addr.String() + " is " + why
		}
	}
	return ""
}

// Occupied returns the VIPs that must have no rules, because a host has one of their addresses.
func (o *Owner) Occupied() (vips []netip.Addr) {
	for _, v := range o.cfg.VIPs {
		if o.watch.occupied.of(v) != "" {
			vips = append(vips, v.Addr)
		}
	}
	return vips
}

// updateOccupied tells the other gateways which addresses this host has, and updates the list.
func (o *Owner) updateOccupied() {
	own, floating := o.hostAddresses()
	texts := func(addrs []netip.Addr) (all []string) {
		for _, addr := range addrs {
			all = append(all, addr.String())
		}
		return all
	}
	o.electionLoop.mu.Lock()
	o.electionLoop.machine.SetAddresses(texts(own), texts(floating))
	o.electionLoop.mu.Unlock()
	o.watch.occupied.update()
}

// hostAddresses returns the VIPs' addresses that this host has, apart from those that a gateway has added. own and floating are
// the two kinds described at the top of this file.
func (o *Owner) hostAddresses() (own, floating []netip.Addr) {
	own = slices.Clone(o.watch.ownAddrs) // the VIPs that are primary addresses of this host's interfaces
	for _, added := range o.watch.addedByOthers() {
		addr := added.Addr
		i := slices.IndexFunc(o.cfg.VIPs, func(v vip.VIP) bool { return v.Addr == addr })
		switch {
		case slices.Contains(own, addr), slices.Contains(floating, addr):
		// The node's IP is the host's own. An address that is no VIP (i < 0) is a VIP's via= address, and counts as own too. The
		// floating kind is for software such as keepalived, which is expected to have added only the VIP itself.
		case addr == o.cfg.NodeIP, i < 0:
			own = append(own, addr)
		case o.cfg.VIPs[i].Cloud: // neither kind: a cloud's guest agent adds the VIPs that the cloud routes to the host
		case o.listings.owner(addr) == o.cfg.NodeName: // this host's Node object lists it as its address
			own = append(own, addr)
		default:
			floating = append(floating, addr)
		}
	}
	return own, floating
}

// occupant returns who else has the address, for a message, or "". It implements occupied.why.
//
// Each gateway judges by its own copy of the cluster state whether a route uses a floating address. So a standby with an outdated
// copy cannot stop the holder. Until a gateway has that state, every address counts as unused.
func (o *Owner) occupant(addr netip.Addr) string {
	own, floating := o.hostAddresses()
	o.electionLoop.mu.Lock()
	ownedBy, floatsOn := o.electionLoop.machine.Occupants(addr.String()) // other gateways whose hosts have it
	o.electionLoop.mu.Unlock()
	switch node := o.listings.owner(addr); { // the Node object that lists it as its own address
	case slices.Contains(own, addr):
		return "this host's own address"
	case slices.Contains(o.watch.routers, addr):
		return "this host's router"
	case node != "" && node != o.cfg.NodeName:
		return nodeAddressReason(node)
	case ownedBy != "":
		return "the host address of gateway " + ownedBy
	case o.inService(addr):
		return ""
	case slices.Contains(floating, addr):
		return "an address of other software on this host"
	case floatsOn != "":
		return "an address of other software on the host of gateway " + floatsOn
	}
	return ""
}

// inService reports whether a route uses the VIP, and the gateways have announced it.
func (o *Owner) inService(addr netip.Addr) bool {
	return o.listings.isUsed(addr) && o.electionLoop.State(addr).Reach != election.Unannounced
}

func (o *Owner) setAnnounced(addr netip.Addr, announced bool) {
	if !announced {
		o.SetReach(addr, election.Unannounced)
	} else if o.State(addr).Reach == election.Unannounced {
		o.SetReach(addr, election.Announced)
	}
}

// SetReach records whether the VIP has been announced, and whether a router has replied to it. See election.Reach.
func (o *Owner) SetReach(addr netip.Addr, reach election.Reach) {
	o.electionLoop.mu.Lock()
	defer o.electionLoop.mu.Unlock()
	o.electionLoop.machine.SetReach(addr.String(), reach)
}

// OccupiedProblems returns a problem for each occupied address on this host. others are the VIPs' remaining addresses, which are
// fenced as usual.
func (o *Owner) OccupiedProblems() (problems []cluster.Problem, others []netip.Addr) {
	own, floating := o.hostAddresses()
	others = o.watch.fencedAddrs()
	for _, added := range o.watch.addedByOthers() {
		p := cluster.VIPIsHostAddress.OnField(cluster.KindVIP.Named(added.Addr.String()), "--vip", "")
		switch {
		case slices.Contains(own, added.Addr):
			p.Message = fmt.Sprintf("%s is the address of %s on Node %s, so no gateway holds it: choose an unused address on the gateways' layer 2 network, "+
				"or remove the address there if software such as keepalived has left it behind",
				added.Addr, added.Interface, o.cfg.NodeName)
		case slices.Contains(floating, added.Addr) && !o.inService(added.Addr):
			p = cluster.VIPOfOtherSoftware.OnField(p.Object, p.Field, "")
			p.Message = fmt.Sprintf("other software has %s on %s of Node %s, so no gateway holds it: "+
				"remove it from the list of VIPs (gateway.vips or --vip), or remove the address there if that software has left it behind",
				added.Addr, added.Interface, o.cfg.NodeName)
		default:
			continue
		}
		if o.listings.owner(added.Addr) == "" { // otherwise nodeListings.problems reports it, on every gateway
			problems = append(problems, p)
		}
		others = slices.DeleteFunc(others, func(a netip.Addr) bool { return a == added.Addr })
	}
	return problems, others
}

// readAdded reads which of the VIPs' addresses other software has put on this host.
func (w *watch) readAdded() error {
	added, err := w.host.ForeignAddrs(vip.Addrs(w.configured))
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.foreignAddrs, added) {
		w.foreignAddrs = added
		w.kick.Kick()
	}
	return nil
}

func (w *watch) addedByOthers() []layer2.ForeignAddr {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.foreignAddrs
}
