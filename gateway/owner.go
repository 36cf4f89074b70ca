package gateway

import (
	"context"
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/arp"
	"github.com/sallyport/sallyport/gateway/owner"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect"
	"github.com/sallyport/sallyport/vip"
)

// addAnnouncers gives each kind of VIP its way of being announced.
func (r *Replica) addAnnouncers() error {
	_, err := owner.Announce(r.owner, func(v vip.VIP) bool { return !v.Routed },
		func(env owner.Env) (*arp.Announcer, error) { return arp.New(env, r.cfg.SNAT.Tunnel.Port) })
	return err
}

// State implements mirror.Holds.
func (r *Replica) State(addr netip.Addr) election.Status { return r.owner.State(addr) }

// Changed implements mirror.Holds.
func (r *Replica) Changed() <-chan struct{} { return r.owner.Changed() }

// HandOver gives a VIP that is held here to another gateway.
func (r *Replica) HandOver(ctx context.Context, addr netip.Addr, to string) (host.Handover, error) {
	return r.owner.HandOver(ctx, addr, to)
}

// Healthy implements host.Program.
func (r *Replica) Healthy() error { return r.owner.Healthy() }

// vips returns the state of each VIP. Status, trace and the Reporter all use it.
func (r *Replica) vips() []inspect.VIP {
	vips, _ := r.owner.Describe()
	return vips
}

func (r *Replica) planAndLatestView() (cluster.Plan, cluster.Snapshot) {
	plan, _ := r.planAndView()
	snap, _ := r.view.Snapshot()
	return plan, snap
}

func vipObject(addr netip.Addr) cluster.Object { return cluster.KindVIP.Named(addr.String()) }
