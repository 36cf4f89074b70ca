// Package leftovers removes the kernel state of a gateway that has left a node.
//
// A gateway that stops leaves its nftables rules and routing tables for its next start. They list pods and VIPs, and nobody
// updates them, so they drop the traffic of new pods and of hosts that get a former VIP.
//
// The removal has two stages. The first removes the SNAT rules and the routing tables. The second removes the relay and the
// fence. It follows at once if the host has no relay, and otherwise when the relay is unused:
//
//   - The relay: the nftables rules that forward a routed VIP's packets to its holder, if BGP or a cloud delivers them here. It
//     works without a process, so it stays while it is in use.
//   - The fence: the rules that block the VIPs that this host does not hold. While the relay is in use, a cloud may still map a
//     VIP to a private address of this host. The fence blocks that address too. Without the fence, the host could send packets
//     from that address, and the cloud would give them the VIP as their source.
//
// Conntrack entries stay, so that a gateway that returns late still has its connections.
//
// A gateway counts as gone when the host has had no VIP and no gateway's process for 20 s. A slow restart looks the same, and
// that gateway installs its rules again. If a gateway starts during the removal, it installs its fence, which changes the
// nftables generation. The kernel then rejects the transaction that deletes the nftables tables. The routing tables have no such
// protection, so the remover checks for a gateway before each step.
//
// A relay counts as unused after 10 minutes without a packet. So it is also removed if the VIP has no traffic, or if the
// network would deliver the VIP here only as a backup.
package leftovers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/datapath/bpf/grosplit"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/relay"
	"github.com/sallyport/sallyport/vip/segment"
)

const (
	// Grace is how long no gateway must have run. It outlasts a usual restart.
	Grace = 20 * time.Second
	// RelayGrace is how long the relay of routed VIPs must have passed no packet to a holder.
	RelayGrace = 10 * time.Minute
)

// Remover removes a former gateway's nftables tables, routing tables and devices. It works in the network namespace of the
// calling thread.
type Remover struct {
	Host   *layer2.Host
	Fence  *fence.Fence
	Routes *vxlan.Applier
	Tunnel tunnel.Config
	Log    *slog.Logger

	abandonedSince time.Time // when the leftovers were first seen without a gateway; zero if there are none
	rulesGone      bool      // the first stage is done
	relay          relayUse  // the relay's packet counts, and when they last changed
}

// Check removes the leftovers that are due. Call it every few seconds.
func (r *Remover) Check(ctx context.Context, now time.Time) error {
	if hasLeftovers, err := r.hasLeftovers(); err != nil || !hasLeftovers {
		r.abandonedSince = time.Time{}
		return err
	}
	tables, err := r.Fence.Tables(snat.TableName)
	if err != nil {
		return err
	}
	// Start the clock if the leftovers are new. Restart it if the nftables tables for SNAT are back: a gateway has run meanwhile.
	if ranBetweenChecks := r.rulesGone && len(tables) > 0; ranBetweenChecks || r.abandonedSince.IsZero() {
		r.abandonedSince = now
		r.rulesGone = false
		r.relay = relayUse{last: now}
	}
	if now.Sub(r.abandonedSince) < Grace {
		return nil
	}
	if err := r.remove(ctx, now); !errors.Is(err, fence.ErrStillNeeded) {
		return err
	}
	return nil
}

// hasLeftovers reports whether the host has a gateway's state, but neither its process nor a lease.
func (r *Remover) hasLeftovers() (bool, error) {
	if exists, err := r.Fence.GatewayExists(); err != nil || exists {
		return false, err
	}
	tables, err := r.Fence.Tables(fence.TableName, snat.TableName, string(segment.Gateway))
	if err != nil {
		return false, err
	}
	if len(tables) > 0 {
		held, err := r.Fence.Held() // the VIPs whose lease still lasts
		return len(held) == 0, err
	}
	rules, err := vxlan.Rules() // the ip rules, which outlive "nft flush ruleset"
	return slices.ContainsFunc(r.emptyPlans(), func(p tunnel.Plan) bool {
		return slices.ContainsFunc(rules, func(rule tunnel.Rule) bool { return p.HasTable(rule.Table) })
	}), err
}

// emptyPlans returns the plans that remove a gateway's routing tables and their ip rules.
func (r *Remover) emptyPlans() (plans []tunnel.Plan) {
	toPods := r.Tunnel.GatewayPlan(netip.Addr{}, nil)
	for _, family := range inet.Families {
		if r.Tunnel.CheckOutwardRoom() == nil { // otherwise the gateway cannot have had tables for packets to partners
			plans = append(plans, r.Tunnel.Outward(family, nil)) // each VIP's table for packets to partners
		}
		plans = append(plans,
			tunnel.OneTable(family, r.Tunnel.TableBase), // the table for packets to partners that all VIPs share
			// The tables for packets to pods, which end just before a table of the agent's (ProhibitTable).
			tunnel.Plan{Family: family, FirstTable: toPods.FirstTable, LastTable: r.Tunnel.ProhibitTable() - 1},
		)
	}
	return plans
}

func (r *Remover) remove(ctx context.Context, now time.Time) error {
	if !r.rulesGone {
		if err := r.removeRules(ctx); err != nil {
			return err
		}
		r.rulesGone = true
		r.Log.Info("removed the SNAT rules and routing tables of a former gateway")
	}
	if needed, err := r.relayNeeded(now); err != nil || needed {
		return err
	}
	if err := r.whileAbandoned(
		func() error { return r.Fence.RemoveAbandoned(relay.RoutedRelayName) },
		func() error { return segment.Remove(segment.Gateway) }, // the VXLAN network that the relay uses
		r.removeHandoverRelay, // another relay, which forwards packets just after a handover
		grosplit.Remove,       // the relay's tc filters
		// The fence goes last. While its tables exist, hasLeftovers is true, so the next Check retries a failed step.
		func() error { return r.Fence.RemoveAbandoned(fence.TableName) },
	); err != nil {
		return err
	}
	r.abandonedSince = time.Time{}
	r.Log.Info("removed the fence and the relays of a former gateway")
	return nil
}

// removeRules is the first stage. It removes the VIPs before the SNAT rules. Otherwise packets that are tunnelled to a VIP of
// this host could leave without SNAT.
func (r *Remover) removeRules(ctx context.Context) error {
	steps := []func() error{r.removeVIPs, func() error { return r.Fence.RemoveAbandoned(snat.TableName) }}
	for _, plan := range r.emptyPlans() {
		steps = append(steps, func() error { return r.Routes.ApplyRoutes(ctx, plan) })
	}
	for _, family := range inet.Families {
		// With false, Keep removes the gateway's ACCEPT rules from the host's iptables chains.
		steps = append(steps, func() error { return hostfirewall.Accepts{Table: snat.TableName}.Keep(ctx, family, false) })
	}
	return r.whileAbandoned(steps...)
}

// whileAbandoned runs the steps until one fails or a gateway starts. A gateway may start just after the check, and lose something
// to that one step. It then restores that itself.
func (r *Remover) whileAbandoned(steps ...func() error) error {
	for _, step := range steps {
		if exists, err := r.Fence.GatewayExists(); err != nil || exists {
			return cmp.Or(err, fence.ErrStillNeeded)
		}
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// removeVIPs removes the addresses that the fence lists from this host. The agent's layer2.Reaper removes most VIPs earlier. But
// before Linux 5.18, addresses have no protocol (IFA_PROTO) that marks them as Sallyport's. The Reaper then misses the VIPs that
// no EgressRoute uses.
func (r *Remover) removeVIPs() error {
	vips, err := r.Fence.Addrs()
	if err == nil {
		_, err = r.Host.Reap(vips)
	}
	return err
}

func (r *Remover) removeHandoverRelay() error {
	left, err := relay.New(r.Host, nil, 0, r.Log)
	if err != nil {
		return err
	}
	return errors.Join(left.Remove(), left.Stop())
}
