//go:build linux

package apply

import (
	"context"
	"fmt"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/snat"
)

// This file reports the drops of the host's firewall: as problems and notes in the status, as outages of routes, and to doctor.

func (w *firewall) problems() []cluster.Problem {
	w.mu.Lock()
	defer w.mu.Unlock()
	var problems []cluster.Problem
	if err := w.loop.Err(); err != nil {
		problems = append(problems, cluster.FirewallNotOpened.On(doctor.HostFirewall, err.Error()+": will retry"))
	}
	if w.needs[inet.IPv6].accepts {
		problems = append(problems, w.reversePathProblems()...)
	}
	for _, d := range w.describeDrops(w.isProblem) {
		p := cluster.FirewallDrops.On(doctor.HostFirewall, d.String())
		p.Harm = w.affectedTraffic()
		problems = append(problems, p)
	}
	return problems
}

// isProblem reports whether the drops of one kind of packet are reported as a problem.
func (w *firewall) isProblem(l *losses, kind int) bool {
	if !l.kind[kind].dropsAll() {
		return false
	}
	switch kind {
	case forwarded: // a NetworkPolicy looks the same, so it gets a note
		return false
	case fromPods: // inZone includes it, and is reported instead
		return !l.kind[inZone].dropsAll()
	case received: // a port scan is dropped too
		return w.fromNodes(l)
	}
	return true
}

// fromNodes reports whether the dropped tunnel packets include some from the cluster's nodes. Only a gateway, whose table is
// snat.TableName, has to check. On an agent it is always true, because the agent's own rules have already dropped the tunnel
// packets of unknown senders.
func (w *firewall) fromNodes(l *losses) bool {
	return w.accepts.Table != snat.TableName || l.counts[snat.Arrived] != l.arrivedAtLastPass
}

// affectedTraffic returns the traffic that a blocking firewall harms. If one address family still works, that is only the other
// family. A family works if a tunnel packet has lately come in, and none of its VIP or tunnel traffic is blocked.
func (w *firewall) affectedTraffic() cluster.Harm {
	for family, l := range w.losses {
		passes := l.kind[received].passCount > 0 && time.Since(l.kind[received].lastPassAt) < lossGrace
		if passes && !l.blocksVIPTraffic() && !l.blocksTunnel() {
			return cluster.Firewall.OfFamily(family.Other())
		}
	}
	return cluster.Firewall.OfAll()
}

// outages returns the outages that the firewall causes. If it drops all tunnel packets of an address family, that is one outage.
// If it drops all forwarded packets, there is an outage for each route that has had traffic since a packet last passed. Idle
// routes get none, because a firewall may deny just one route's destinations.
func (w *firewall) outages(routes []cluster.PlannedRoute) (outages []cluster.Outage) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for family, l := range w.losses {
		o := cluster.Outage{Harm: cluster.Firewall.OfFamily(family), Lasting: true}
		switch {
		case (l.kind[received].isOutage() && w.fromNodes(l)) || l.kind[sent].isOutage():
			o.Stale = min(time.Since(l.kind[received].lastDropAt), time.Since(l.kind[sent].lastDropAt)) > outageStaleAfter
			o.Cause = fmt.Sprintf("the host's firewall drops the tunnel's packets: accept UDP port %d", w.accepts.Tunnel.Port)
			outages = append(outages, o)
		// fromPods is checked on its own, because a partner's keepalives may still pass, and count in inZone.
		case l.kind[inZone].isSteady(time.Now()) || l.kind[fromPods].isSteady(time.Now()):
			o.Cause = "the host's firewall drops the route's packets: accept forwarded traffic from and to interface " + w.accepts.Tunnel.Device
			for _, r := range routes {
				if counter := snat.RouteCounter(r.ID); l.counts[counter] != l.countsAtLastPass[counter] {
					o.Route = r.Name
					outages = append(outages, o)
				}
			}
		}
	}
	return outages
}

// notes returns a note if all forwarded packets of the node's selected pods are dropped. It is no problem, because the cause may
// be intended: a NetworkPolicy looks the same while only denied pods send.
func (w *firewall) notes() (notes []cluster.Problem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, d := range w.describeDrops(func(l *losses, kind int) bool { return kind == forwarded && l.kind[kind].dropsAll() }) {
		notes = append(notes, cluster.FirewallOrPolicyDrops.On(doctor.HostFirewall, d.String()))
	}
	return notes
}

// reversePathProblems reports firewalld's default filter for IPv6. That filter drops at prerouting, where nothing is counted.
func (w *firewall) reversePathProblems() (problems []cluster.Problem) {
	chains, err := nft.StrictReversePath()
	if err != nil {
		w.log.Warn("the host's firewall cannot be read", "error", err)
	}
	for _, chain := range chains {
		problems = append(problems, cluster.FirewallReversePath.On(doctor.HostFirewall,
			"a strict reverse-path filter drops the packets of IPv6 VIPs, in "+chain+
				": set IPv6_rpfilter=loose in /etc/firewalld/firewalld.conf (no, "+
				"if firewalld does not know loose) and restart firewalld").HarmingFamily(inet.IPv6))
	}
	return problems
}

// forwardKind returns the kind of forwarded packets that describes their drops best.
func (l *losses) forwardKind() int {
	for _, kind := range []int{inZone, fromPods} {
		if l.kind[kind].dropsAll() {
			return kind
		}
	}
	return forwarded
}

// dropped returns the recent losses, with the chains that may have caused them. With onlyIfAllDropped, it leaves out the kinds
// of which some packets pass.
func (w *firewall) dropped(ctx context.Context, onlyIfAllDropped bool) (found []doctor.Dropped) {
	w.count(ctx)
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.describeDrops(func(all *losses, kind int) bool {
		l := &all.kind[kind]
		if kind <= fromPods && kind != all.forwardKind() {
			return false // forwarded, inZone and fromPods count the same drops
		}
		return l.dropCount != l.ignoredDrops && (!onlyIfAllDropped || l.dropsAll()) // ignoredDrops are too old to report
	})
}

// describeDrops returns the drops of the packet kinds for which include is true, with the chains that may have caused them. The
// caller holds w.mu.
func (w *firewall) describeDrops(include func(l *losses, kind int) bool) (found []doctor.Dropped) {
	for kind, hook := range lossHooks {
		var packets uint64
		for _, l := range w.losses {
			if include(l, kind) {
				packets += l.kind[kind].dropCount - l.kind[kind].ignoredDrops
			}
		}
		if packets == 0 {
			continue
		}
		chains, err := nft.DroppingChains(hook)
		if err != nil {
			w.log.Warn("the host's firewall cannot be read", "error", err)
		}
		if chains = append(chains, hostfirewall.LegacyChains(hook)...); len(chains) == 0 && err == nil {
			continue // the rules that dropped them are gone
		}
		d := doctor.Dropped{
			Packets: packets, Tunnelled: kind == received || kind == sent, MayBePolicy: kind == forwarded,
			Device: w.accepts.Tunnel.Device, Port: w.accepts.Tunnel.Port, Chains: chains,
		}
		found = append(found, d)
	}
	return found
}
