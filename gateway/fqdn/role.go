package fqdn

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/vip"
)

// One gateway resolves the hostnames of a VIP's routes, and the others copy its answers, so that all allow the same addresses.
// This file decides which gateway that is, and switches between resolving and copying when the holder changes.

// standInAfter is how long a VIP must lack a holder before the holder of another VIP resolves its names. A failover is
// shorter.
const standInAfter = 3 * time.Second

// resolverRole says which gateway resolves the hostnames of one VIP's routes. Normally that is the VIP's holder. While there is
// none, the holder of another VIP of those routes stands in.
type resolverRole struct {
	resolver     netip.Addr // the VIP whose holder resolves the names; zero if there is none
	resolvesHere bool       // this gateway is that holder
}

// keepResolved keeps the addresses of a VIP's hostnames current. It resolves them while this gateway is the responsible holder,
// and copies them from that holder otherwise.
func (s *service) keepResolved(ctx context.Context, addr netip.Addr) {
	defer s.resolverOf.Delete(addr) // resolverOf tells relay, below, who resolves each VIP's hostnames
	var vacantSince time.Time       // since when the VIP has had no holder
	currentRole := func() resolverRole {
		if s.hasHolder(addr) {
			vacantSince = time.Time{}
		} else if vacantSince.IsZero() {
			vacantSince = time.Now()
		}
		return s.resolverRole(addr, !vacantSince.IsZero() && time.Since(vacantSince) > standInAfter)
	}
	for ctx.Err() == nil {
		// Work in the present role until it changes. The channel changed is closed when any VIP's holder or term changes.
		changed, role := s.env.Owner.Changed(), currentRole()
		s.resolverOf.Store(addr, role.resolver)
		roleCtx, endRole := context.WithCancel(ctx)
		var work sync.WaitGroup
		work.Go(func() { s.resolveOrCopy(roleCtx, addr, role) })
		for ctx.Err() == nil && currentRole() == role {
			var recheck <-chan time.Time
			// No event announces that standInAfter has passed, or that the routes have other VIPs now. So poll while the VIP is
			// vacant.
			if !vacantSince.IsZero() {
				recheck = time.After(time.Second)
			}
			select {
			case <-changed:
				changed = s.env.Owner.Changed()
			case <-recheck:
			case <-ctx.Done():
			}
		}
		endRole()
		work.Wait()
	}
}

// resolverRole decides who resolves the hostnames of the VIP addr. It looks for a stand-in if the VIP has had no holder for
// standInAfter (longVacant), or if the gateways are not configured with it. A stand-in is another VIP of the same routes that has
// a holder.
func (s *service) resolverRole(addr netip.Addr, longVacant bool) resolverRole {
	_, known := s.vipAt(addr)
	if longVacant || !known {
		others := s.names.StandIns(addr)
		if i := slices.IndexFunc(others, s.hasHolder); i >= 0 {
			addr = others[i]
		} else if !known {
			return resolverRole{}
		}
	}
	return resolverRole{resolver: addr, resolvesHere: s.env.State(addr).Role == election.Holder}
}

// resolveOrCopy resolves the hostnames of the VIP addr, or copies them from the responsible holder, until the context ends.
func (s *service) resolveOrCopy(ctx context.Context, addr netip.Addr, currentRole resolverRole) {
	if currentRole.resolvesHere {
		s.names.Refresh(ctx, addr, s.resolver) // queries DNS, and keeps the answers current
		return
	}
	holder := s.holderOf(currentRole.resolver)
	if holder == nil {
		return
	}
	defer holder.Close()
	holder.Standby = s.env.Name // tells the holder which gateway is asking
	if currentRole.resolver != addr {
		holder.ForVIP(addr) // ask the stand-in for the cache of addr, and not for that of its own VIP
	}
	s.names.Follow(ctx, addr, holder) // keeps copying the holder's answers
}

// holderOf returns a new client for a VIP's holder, or nil if this gateway cannot reach it. The client connects to the address
// to which nodes send the VIP's tunnel packets (Inside).
func (s *service) holderOf(addr netip.Addr) *holderapi.Client {
	v, known := s.vipAt(addr)
	from := s.env.TunnelEndpoint(inet.FamilyOf(v.Inside())) // this node's address of that family
	if !known || !from.IsValid() {
		return nil
	}
	return holderapi.NewClient(holderapi.Gateway, from, netip.AddrPortFrom(v.Inside(), s.env.SNAT.NamesPort))
}

// relay implements holderapi.Server.Relay, and helps a node that cannot reach the resolving holder. For example, the holder of
// the IPv6 VIP addr resolves a route's hostnames, and a node has only IPv4. The node then connects to the route's IPv4 VIP,
// calledVIP, and asks about the hostnames of addr. relay returns a client for the resolving holder, so that this gateway can pass
// the request on. If the node needs no such help, it returns nil.
func (s *service) relay(calledVIP, addr, node netip.Addr) *holderapi.Client {
	stored, _ := s.resolverOf.Load(addr)
	resolver, _ := stored.(netip.Addr)
	if !resolver.IsValid() || resolver.Is6() == calledVIP.Is6() || !s.nodeLacksFamily(node, inet.FamilyOf(resolver)) {
		return nil
	}
	return s.holderOf(resolver)
}

// nodeLacksFamily reports whether the address belongs to a Node without an address of the family.
func (s *service) nodeLacksFamily(node netip.Addr, family inet.Family) bool {
	snap, _ := s.env.Latest()
	i := slices.IndexFunc(snap.Nodes, func(n cluster.Node) bool { return slices.Contains(n.Addrs, node) })
	return i >= 0 && !slices.ContainsFunc(snap.Nodes[i].Addrs, family.Has)
}

// vipAt returns the VIP with the address, if this gateway group has it.
func (s *service) vipAt(addr netip.Addr) (v vip.VIP, known bool) {
	i := slices.IndexFunc(s.env.VIPs, func(v vip.VIP) bool { return v.Addr == addr })
	if i < 0 {
		return v, false
	}
	return s.env.VIPs[i], true
}

// hasHolder reports whether a gateway of this group holds the VIP.
func (s *service) hasHolder(addr netip.Addr) bool {
	_, known := s.vipAt(addr)
	return known && s.env.State(addr).Holder != ""
}
