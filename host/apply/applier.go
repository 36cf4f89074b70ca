//go:build linux

package apply

import (
	"context"
	"errors"
	"net/netip"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/portowner"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Wanted is the desired kernel state of an agent or a gateway for one address family.
type Wanted struct {
	Tunnel tunnel.Plan
	Table  netfilter.Table
	// Node is what an agent's table was built from, and gives its substitutes. It is nil on a gateway.
	Node *steer.Node
	// NoTunnel means that the table only drops packets. The host then needs no VXLAN endpoint of this family.
	NoTunnel bool

	tableWritten bool // guardNewDevice has just written Table
}

// Families is the wanted state for IPv4 and for IPv6. A nil field means that nothing of that family is wanted.
type Families struct{ Four, Six *Wanted }

// Of returns the wanted state for the address's family, or the zero value if there is none.
func (f Families) Of(a netip.Addr) (w Wanted) {
	switch {
	case a.Is6() && f.Six != nil:
		return *f.Six
	case !a.Is6() && f.Four != nil:
		return *f.Four
	}
	return w
}

// Applier applies the wanted state to the kernel. A failure in one address family does not affect the other.
type Applier struct {
	Tunnel *vxlan.Applier
	Filter *Filter
	Port   uint16      // of the tunnel
	Tables tunnel.Plan // only FirstTable and LastTable are used: the routing tables that this process owns

	removed map[inet.Family]bool // by family, whether all our state has been removed
}

// ApplyResult is the result of Applier.Apply.
type ApplyResult struct {
	Errors FamilyErrors
	// Written has the families whose nftables rules the kernel has accepted, and Rejected those whose rules it has
	// not. Accepted rules fail closed even if the tunnel could not be set up: they drop the packets that cannot enter it.
	Written, Rejected map[inet.Family]bool
	// MayLeak is true if the kernel has neither the agent's rules nor a fail-closed fallback for a family. Selected pods may
	// then use the node's IP.
	MayLeak bool
}

// MustStop reports whether the caller must skip the steps that rely on the rules: either packets could leak, or the kernel
// rejected the rules of every family.
func (c ApplyResult) MustStop() bool {
	return c.MayLeak || (len(c.Rejected) > 0 && len(c.Written) == 0)
}

// Apply brings the wanted state into the kernel. For a family of which nothing is wanted it removes our state,
// including what an earlier run left. It calls applied, if not nil, for each family whose rules are in place. It does not
// call applied for a family that has no tunnel by design (Wanted.NoTunnel), or because the host lacks IPv6.
func (c *Applier) Apply(ctx context.Context, f Families, applied func(family inet.Family)) ApplyResult {
	// This is the first Apply.
	if c.removed == nil {
		c.removed = map[inet.Family]bool{}
		if !c.Tunnel.HasDevice() {
			f = Families{c.guardNewDevice(ctx, f.Four), c.guardNewDevice(ctx, f.Six)}
		}
	}
	result := ApplyResult{Written: map[inet.Family]bool{}, Rejected: map[inet.Family]bool{}}
	for _, family := range inet.Families {
		w := f.Four
		if family == inet.IPv6 {
			w = f.Six
		}
		switch {
		case w != nil:
			c.removed[family] = false
			result.Errors.Add(family, c.apply(ctx, *w, &result, applied))
		case !c.removed[family]:
			err := c.remove(ctx, family)
			c.removed[family] = err == nil
			result.Errors.Add(family, err)
		}
		result.Errors.Add(family, c.Tunnel.Repair(ctx, family)) // restores the routes that were applied separately, by ApplyRoutes
	}
	return result
}

// guardNewDevice writes the rules before the tunnel device exists, as after a boot. Without rules, the host would forward
// whatever other nodes tunnel to it, with its own IP as the source. It returns a copy of w that records the result.
func (c *Applier) guardNewDevice(ctx context.Context, w *Wanted) *Wanted {
	if w == nil {
		return nil
	}
	defer reconcile.Progress(ctx)
	guarded := *w
	guarded.tableWritten = c.Filter.applier.Apply(ctx, w.Table) == nil // applyRules tries again, and handles a rejection
	return &guarded
}

// apply sets up the tunnel first, then the rules that send packets into it. The rules are applied even if the tunnel failed,
// because they also keep packets from leaving any other way. After each step, reconcile.Progress tells the calling loop that
// this run does not hang.
func (c *Applier) apply(ctx context.Context, w Wanted, result *ApplyResult, applied func(family inet.Family)) error {
	if w.NoTunnel {
		return errors.Join(c.applyRules(ctx, w, result), c.removeTunnel(ctx, w.Table.Family))
	}
	tunnelErr := portowner.PortTaken(c.Tunnel.Apply(ctx, w.Tunnel), "udp", c.Port) // names the process, if the port is in use
	reconcile.Progress(ctx)
	rulesErr := c.applyRules(ctx, w, result)
	reconcile.Progress(ctx)
	if rulesErr == nil && applied != nil && !errors.Is(tunnelErr, vxlan.ErrNoIPv6) {
		applied(w.Table.Family)
	}
	return errors.Join(tunnelErr, rulesErr)
}

func (c *Applier) applyRules(ctx context.Context, w Wanted, result *ApplyResult) error {
	err := c.Filter.Apply(ctx, c.Tunnel, w)
	if rejected, is := errors.AsType[rejection](err); is {
		result.Rejected[w.Table.Family] = true
		result.MayLeak = result.MayLeak || rejected.mayLeak
	} else {
		result.Written[w.Table.Family] = true
	}
	return err
}

func (c *Applier) remove(ctx context.Context, family inet.Family) error {
	return errors.Join(c.Filter.Remove(ctx, c.Tunnel, family), c.removeTunnel(ctx, family))
}

func (c *Applier) removeTunnel(ctx context.Context, family inet.Family) error {
	return c.Tunnel.Remove(ctx, tunnel.Plan{Family: family, FirstTable: c.Tables.FirstTable, LastTable: c.Tables.LastTable})
}
