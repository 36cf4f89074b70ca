package gateway

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/arp"
	"github.com/sallyport/sallyport/gateway/cloud"
	"github.com/sallyport/sallyport/gateway/cloud/mover"
	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/gateway/routed"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/segment"
)

// This file connects the Gateway to holder.Owner, which runs the election and adds and removes the VIPs. It also has the
// accessors through which replication and the HTTP server read the election's state.

// addAnnouncers creates an Announcer for each kind of VIP. An Announcer makes the network send a VIP's packets to its holder.
//   - r.arp is for the VIPs that move by ARP or NDP.
//   - r.routed is for the "routed" VIPs, which move by BGP or by a cloud's API. They live on the "segment", a VXLAN network
//     between the gateways.
//   - r.cloud calls the cloud's API. A cloud VIP is a routed VIP too.
func (r *Gateway) addAnnouncers() (err error) {
	r.arp, err = holder.Announce(r.owner, func(v vip.VIP) bool { return !v.Routed },
		func(env holder.Env) (*arp.Announcer, error) {
			return arp.New(env, r.cfg.SNAT.Tunnel.Port, r.cfg.SNAT.Zone, r.nextHops)
		})
	if err != nil {
		return err
	}
	r.routed, err = holder.Announce(r.owner, func(v vip.VIP) bool { return v.Routed },
		func(env holder.Env) (*routed.Announcer, error) { return routed.New(env, r.routedConfig()) })
	if err != nil {
		return err
	}
	if slices.ContainsFunc(r.cfg.VIPs, func(v vip.VIP) bool { return v.Routed }) {
		r.filter.AcceptPort(segment.Gateway.Port(r.cfg.NodeIP, r.cfg.SegmentPort))
	}
	// A mover is the helper program (--mover) that reassigns a VIP through the cloud's API.
	movers := mover.Config{Command: r.cfg.Mover, Node: r.cfg.NodeName, StateDir: r.cfg.StateDir, Timing: r.cfg.Timing}
	r.cloud, err = holder.Announce(r.owner, func(v vip.VIP) bool { return v.Cloud && len(r.cfg.Mover) > 0 },
		func(env holder.Env) (*cloud.Announcer, error) { return cloud.New(env, r.routed, movers), nil })
	return err
}

// routedConfig returns the settings for the routed VIPs.
func (r *Gateway) routedConfig() routed.Config {
	// With a mover, the cloud accepts a VIP's packets from one gateway only. SendsCopies makes a new holder copy its outgoing
	// packets to the other gateways, until the cloud has moved the VIP.
	cfg := routed.Config{
		NodeName: r.cfg.NodeName, NodeIP: r.cfg.NodeIP, Tunnel: r.cfg.SNAT.Tunnel, Port: r.cfg.SegmentPort, Members: r.gossip.Members,
		Routes: r.tunnel, HealthPort: r.cfg.SNAT.HealthPort, SendsCopies: len(r.cfg.Mover) > 0,
	}
	for _, v := range r.cfg.VIPs {
		if v.Routed {
			resolved := r.owner.VIPs()[v.Addr.String()]
			// On a gateway that only votes, the owner clears each VIP's interface. Such a gateway joins the segment too, so
			// restore the interface, which is the segment's device.
			resolved.Interface = v.Interface
			cfg.VIPs = append(cfg.VIPs, resolved)
		}
	}
	return cfg
}

// State implements replication.Election. It returns the VIP's holder and term, and this gateway's role.
func (r *Gateway) State(addr netip.Addr) election.Status { return r.owner.State(addr) }

// Changed implements replication.Election. The channel is closed when the holder or term of any VIP next changes.
func (r *Gateway) Changed() <-chan struct{} { return r.owner.Changed() }

// ExcludedByNodeSelector implements replication.Election. It reports whether this gateway may not hold the VIP because of a node
// selector, as in --vip ADDRESS,node=NAME_OR_LABEL. Until the labels of this gateway's Node are known, no label can match. An
// exclusion may then be a mistake, and sure is false.
func (r *Gateway) ExcludedByNodeSelector(addr netip.Addr) (excluded, sure bool) {
	// The order matters, because the labels may arrive between the two reads. In the other order, an exclusion that was decided
	// without the labels would be reported as sure.
	knowsLabels := r.owner.KnowsLabels()
	excluded = r.owner.ExcludedByNodeSelector(addr)
	return excluded, knowsLabels || !excluded
}

// TookOver implements replication.Election. It reports whether this gateway holds the VIP because its last holder failed.
func (r *Gateway) TookOver(addr netip.Addr) bool {
	_, taken := r.owner.TakenOver()[addr.String()]
	return taken
}

// MarkSynced implements replication.Election. It tells the election that this standby has the VIP's conntrack entries, so that
// it no longer delays its candidacy.
func (r *Gateway) MarkSynced(addr netip.Addr) { r.owner.MarkSynced(addr) }

// HandOver gives a VIP that is held here to another gateway.
func (r *Gateway) HandOver(ctx context.Context, addr netip.Addr, to string) (status.Handover, error) {
	// A VIP may have a block: a CIDR of further egress IPs that moves with it. Reject an address of a block. For any other
	// address, blocks().VIP returns the address itself.
	if blockVIP := r.cfg.blocks().VIP(addr); blockVIP != addr {
		return status.Handover{}, fmt.Errorf("hand %s over: it moves only with its whole block: hand over the VIP %s", addr, blockVIP)
	}
	return r.owner.HandOver(ctx, addr, to)
}

// RunAlone lets this gateway hold VIPs without a quorum.
func (r *Gateway) RunAlone(confirmed bool) (status.Alone, error) { return r.owner.RunAlone(confirmed) }

// Handlers returns the HTTP handlers that a gateway serves in addition to those that an agent has too.
func (r *Gateway) Handlers() map[string]http.Handler { return r.allowlist.Handlers() }

// Healthy implements server.Program. It returns an error if the election, the reconcile loop or nftables hangs.
func (r *Gateway) Healthy() error {
	return errors.Join(r.owner.Healthy(), r.loop.Stuck(), r.filter.Stuck())
}

// vips returns the state of each VIP, for Status, Trace and the Reporter.
func (r *Gateway) vips() []status.VIP {
	s := status.Status{Dropped: map[string]netfilter.Counts{}}
	r.owner.Describe(&s)
	return s.VIPs
}

func (r *Gateway) currentPlan() cluster.Plan {
	plan, _ := r.planAndView()
	return plan
}

func (r *Gateway) planAndLatestView() (cluster.Plan, cluster.Snapshot) {
	plan, _ := r.planAndView()
	snap, _ := r.view.Snapshot()
	return plan, snap
}

// planAndView returns the plan (which pods use which routes), and the view (the cached cluster state) that it was built from.
func (r *Gateway) planAndView() (cluster.Plan, cluster.Snapshot) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.desired == nil {
		return cluster.Plan{}, cluster.Snapshot{}
	}
	return r.plan, r.desired.view
}
