package holder

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Announcer is one way of making the network deliver a VIP's packets to its holder, such as ARP or a cloud's API. The lease
// decides who SNATs, and the fence enforces it: nftables rules that drop a VIP's packets on a host without the lease. So a late
// or failing Announcer can delay packets but cannot cause two holders.
type Announcer interface {
	// Start prepares the host. The fence is installed and drops the packets of all VIPs, and the election has not begun.
	Start(ctx context.Context) error
	// Run serves until the context ends, which is after the last Release.
	Run(ctx context.Context) error
	// Unfit returns why this host cannot announce the VIP now, or "". Env.Changed reports a change.
	Unfit(v vip.VIP) string
	// Claim adds the VIP to this host and announces it. It must return within a second, and so leaves slow work to Run. See
	// also ErrWithheld.
	Claim(v vip.VIP) error
	// Release undoes Claim, also a failed one.
	Release(v vip.VIP) error
	// Relay keeps the VIP's packets from being lost during a handover, a planned move to another gateway. The caller calls done
	// when the handover has ended.
	Relay(ctx context.Context, v vip.VIP) (done func(), err error)
	// Drain returns when the network no longer needs this host for VIPs that it has handed over.
	Drain(ctx context.Context)
	// Describe adds to a status that already lists the VIPs.
	Describe(s *status.Status)
}

// ErrWithheld is returned by a Claim that has deliberately not added the VIP, because another host may have the address. It is
// not a failure, and the lease continues.
var ErrWithheld = errors.New("the VIP is withheld")

// Election is what an Announcer may know of the election, and ask of it.
type Election interface {
	State(vip netip.Addr) election.Status
	Changed() <-chan struct{}
	// HeldSince reports whether this gateway has a valid lease on the address's VIP, and since when it holds it. since is a
	// time since boot (boottime.Now).
	HeldSince(addr netip.Addr) (since time.Duration, held bool)
	HandOver(ctx context.Context, vip netip.Addr, to string) (status.Handover, error)
	// OtherGateways returns all addresses of the other gateways' nodes.
	OtherGateways() []netip.Addr
}

// Env is what the Owner, which runs the election and claims the VIPs, provides to an Announcer.
type Env struct {
	// VIPs are those that the Announcer handles, as the flags give them. Current fills in the interfaces that a VIP has now.
	VIPs     []vip.VIP
	Current  func(vip.VIP) vip.VIP
	OnMove   func(tell func()) // registers tell, to be called when a VIP's interface changes
	Host     *layer2.Host
	Fence    *fence.Fence
	Election Election
	Lease    time.Duration
	Changed  func()               // tells the election that the result of Unfit has changed
	Reclaim  func(vip netip.Addr) // has Claim called again if the VIP is held; it does not block
	Log      *slog.Logger
}

// Announce builds and registers an Announcer for the VIPs for which handles is true. Call it before Run.
func Announce[A Announcer](o *Owner, handles func(vip.VIP) bool, build func(Env) (A, error)) (A, error) {
	vips := slices.DeleteFunc(slices.Clone(o.cfg.VIPs), func(v vip.VIP) bool { return o.cfg.VoteOnly || !handles(v) })
	a, err := build(Env{
		VIPs: vips, Current: o.watch.current, OnMove: o.OnInterfaceChange,
		Host: o.cfg.Host, Fence: o.cfg.Fence, Election: o, Lease: o.lease, Changed: o.watch.kick.Kick, Log: o.log,
		Reclaim: func(vip netip.Addr) { o.leaseApplier.reannounce(vip.String()) },
	})
	if err != nil {
		return a, err
	}
	o.announcers.all = append(o.announcers.all, a)
	for _, v := range vips {
		o.announcers.byVIP[v.Addr] = a
	}
	return a, nil
}

// announcers passes each call on to the Announcer of the VIP.
type announcers struct {
	all     []Announcer
	byVIP   map[netip.Addr]Announcer
	current func(vip.VIP) vip.VIP
	// claimed is called after each Claim that has not failed. announced is false if the VIP was withheld.
	claimed func(vip netip.Addr, announced bool)
}

var errUnannounced = errors.New("this gateway has no way to announce it")

func (a *announcers) Claim(v vip.VIP) error {
	by := a.byVIP[v.Addr]
	if by == nil {
		return errUnannounced
	}
	err := by.Claim(a.current(v))
	if err == nil || errors.Is(err, ErrWithheld) {
		a.claimed(v.Addr, err == nil)
	}
	return err
}

func (a *announcers) Release(v vip.VIP) error {
	if by := a.byVIP[v.Addr]; by != nil {
		return by.Release(v)
	}
	return nil
}

func (a *announcers) unfit(v vip.VIP) string {
	if by := a.byVIP[v.Addr]; by != nil {
		return by.Unfit(v)
	}
	return errUnannounced.Error()
}
