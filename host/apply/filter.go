//go:build linux

package apply

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/prohibit"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/snat"
)

// NFTables is the name of the packet filter in the status and the metrics.
const NFTables = "nftables"

// Filter keeps one nftables table of Sallyport in the kernel, and the accept rules that the table needs in the host's own
// firewall. For the agent's table (steer.TableName) it also keeps two tables that fail closed, so that selected pods never use
// the node's IP:
//   - the guard (steer.Node.Guard), which drops their packets if other software removes the agent's table;
//   - the fallback (steer.Node.Fallback), a simpler table that is installed while the kernel rejects the agent's table.
type Filter struct {
	table          string
	applier        *nft.Applier
	guard          *nft.Applier // keeps the guard; nil on a gateway, and if the kernel needs or allows no guard
	guardErrors    sync.Map     // by family, why the kernel has rejected the guard
	log            *slog.Logger
	fallbackAbsent map[inet.Family]bool // by family, whether the fallback table is known to be absent
	hostFirewall   *firewall            // the accept rules in the host's firewall
}

// OpenFilter returns a Filter for the named table. holderAPIPort is the TCP port at which holders answer agents (--names-port).
func OpenFilter(table string, tunnel tunnel.Config, holderAPIPort uint16, log *slog.Logger) (*Filter, error) {
	applier, err := nft.New(log)
	if err != nil {
		return nil, err
	}
	// Other software cannot flush a table that this process owns (NFT_TABLE_F_OWNER). How that is used depends on the kernel:
	//   - From Linux 6.9 on, an owned table can outlive its process. applier.Own then protects the table, and no guard is needed.
	//   - On Linux 5.12 to 6.8, the kernel deletes an owned table when its process ends. The agent's table must survive a
	//     restart, so only the guard is owned, through applier.Transient.
	//   - Before Linux 5.12, tables have no owner, so there is no guard.
	applier.Own()
	var guard *nft.Applier
	if table == steer.TableName {
		guard = applier.Transient() // nil except on Linux 5.12 to 6.8
	}
	return &Filter{
		table: table, applier: applier, guard: guard, log: log, fallbackAbsent: map[inet.Family]bool{},
		hostFirewall: newFirewall(hostfirewall.Accepts{Table: table, Tunnel: tunnel, HolderAPIPort: holderAPIPort}, applier, log),
	}, nil
}

// Apply makes the kernel's table equal to w.Table. If the kernel rejects the agent's table, Apply installs the fallback table. If
// it rejects that too, Apply blocks the destinations with kernel routes of type "prohibit". The argument routes serves only to
// add and remove those.
func (f *Filter) Apply(ctx context.Context, routes *vxlan.Applier, w Wanted) error {
	if !w.tableWritten {
		if err := f.applier.Apply(ctx, w.Table); err != nil {
			return f.failClosed(ctx, routes, w.Node, err)
		}
	}
	f.hostFirewall.want(w.Table)
	return errors.Join(f.applyGuard(ctx, w.Node), f.removeFallback(ctx, routes, w.Table.Family))
}

// applyGuard updates the guard. If that fails, it removes the guard, and Problems reports it. The node works without a guard, but
// an outdated one would drop too much.
func (f *Filter) applyGuard(ctx context.Context, node *steer.Node) error {
	if f.guard == nil {
		return nil
	}
	err := f.guard.Apply(ctx, node.Guard())
	if err == nil {
		f.guardErrors.Delete(node.Family)
		return nil
	}
	f.log.Warn("selected pods will use the node's IP for a moment if other software flushes nftables", "error", err)
	defer f.guardErrors.Store(node.Family, err)
	return f.removeGuard(ctx, node.Family)
}

func (f *Filter) removeGuard(ctx context.Context, family inet.Family) error {
	if f.guard == nil {
		return nil
	}
	f.guardErrors.Delete(family)
	return f.guard.Remove(ctx, steer.GuardName, family)
}

// rejection is the error for a table that the kernel has rejected.
type rejection struct {
	error
	mayLeak bool // the table is the agent's, and failClosed has installed neither the fallback table nor prohibit routes
}

func (r rejection) Unwrap() error { return r.error }

// failClosed keeps selected pods from using the node's IP while the kernel rejects the agent's table. It returns applyErr, the
// kernel's error, with its consequence for the pods.
func (f *Filter) failClosed(ctx context.Context, routes *vxlan.Applier, node *steer.Node, applyErr error) error {
	// Install nothing for a gateway's table, during a shutdown, or if this process may not change the table at all.
	if f.table != steer.TableName || ctx.Err() != nil || errors.Is(applyErr, nft.ErrNotPermitted) {
		return rejection{applyErr, f.table == steer.TableName}
	}
	f.fallbackAbsent[node.Family] = false
	consequence, failsClosed := f.installSubstitute(ctx, routes, node) // before Explain, whose probes take time
	return rejection{fmt.Errorf("%w; %s", f.Explain(ctx, applyErr), consequence), !failsClosed}
}

// installSubstitute installs the best substitute for the agent's table that the kernel accepts, and describes the effect on pods.
// failsClosed is false if the kernel accepts none.
func (f *Filter) installSubstitute(ctx context.Context, routes *vxlan.Applier, node *steer.Node) (consequence string, failsClosed bool) {
	cfg := f.hostFirewall.accepts.Tunnel
	if f.applier.Apply(ctx, node.Fallback()) == nil {
		// An empty plan removes the prohibit routes of an earlier attempt. If they stay, they only block more.
		_ = routes.ApplyRoutes(ctx, prohibit.Plan(cfg, node.Family, nil, nil))
		return "selected pods' connections that are not steered yet are rejected", true
	}
	sources, destinations := node.BlockedCIDRs()
	if err := routes.ApplyRoutes(ctx, prohibit.Plan(cfg, node.Family, sources, destinations)); err != nil {
		return "selected pods may use the node's IP as their source: " + err.Error(), false
	}
	return "the routes' destinations are blocked by prohibit routes", true
}

// Explain adds to an error of nftables the kernel options that are missing, if that may be its cause.
func (f *Filter) Explain(ctx context.Context, err error) error {
	if !wire.Unsupported(err) || errors.Is(err, wire.ErrNoNFTables) {
		return err
	}
	if missing := f.Missing(ctx); len(missing) > 0 {
		return fmt.Errorf("%w: the kernel lacks %s", err, strings.Join(missing, ", "))
	}
	return err
}

// removeFallback removes what failClosed installed, also in an earlier process.
func (f *Filter) removeFallback(ctx context.Context, routes *vxlan.Applier, family inet.Family) error {
	if f.table != steer.TableName || f.fallbackAbsent[family] {
		return nil
	}
	noRoutes := prohibit.Plan(f.hostFirewall.accepts.Tunnel, family, nil, nil)
	err := errors.Join(f.applier.Remove(ctx, steer.FallbackName, family), routes.ApplyRoutes(ctx, noRoutes))
	f.fallbackAbsent[family] = err == nil
	return err
}

// Remove takes one address family's table out of the kernel.
func (f *Filter) Remove(ctx context.Context, routes *vxlan.Applier, family inet.Family) error {
	f.hostFirewall.want(netfilter.Table{Family: family})
	return errors.Join(f.applier.Remove(ctx, f.table, family), f.removeGuard(ctx, family), f.removeFallback(ctx, routes, family))
}

// RemoveBystanderGuard removes the CNI plugin's tables, if there are any.
func (f *Filter) RemoveBystanderGuard(ctx context.Context) error {
	remove := func(family inet.Family) error { return f.applier.Remove(ctx, steer.BystanderGuardName, family) }
	return errors.Join(remove(inet.IPv4), remove(inet.IPv6))
}

// Run keeps the accept rules in the host's own firewall, until the context ends. The rules then stay, as the table
// does.
func (f *Filter) Run(ctx context.Context) error { return f.hostFirewall.loop.RunNow(ctx) }

// AcceptPort has Run also keep the accept rules for a port. Call it before Run.
func (f *Filter) AcceptPort(p hostfirewall.Port) { f.hostFirewall.port = p }

// SkipDropCounters sets whether Run leaves out the table that counts the drops of the host's firewall. Every packet of the
// host passes that table, so a host without Sallyport's traffic should not pay for it.
func (f *Filter) SkipDropCounters(skip bool) {
	if f.hostFirewall.skipCounters.Swap(skip) && !skip {
		f.hostFirewall.loop.Kick()
	}
}

// Stuck returns an error while Run is stuck.
func (f *Filter) Stuck() error { return f.hostFirewall.loop.Stuck() }

// Dropped returns the packets that the table has let through, but that the host's firewall has recently dropped. If
// onlyIfAllDropped is true, it returns only the cases in which no packet gets through.
func (f *Filter) Dropped(ctx context.Context, onlyIfAllDropped bool) []doctor.Dropped {
	return f.hostFirewall.dropped(ctx, onlyIfAllDropped)
}

// Problems reports a guard that the kernel has rejected, and the problems with the host's own firewall: the accept rules cannot be
// added, or the firewall drops everything.
func (f *Filter) Problems() []cluster.Problem {
	problems := f.hostFirewall.problems()
	for _, family := range inet.Families {
		if err, rejected := f.guardErrors.Load(family); rejected {
			problems = append(problems, cluster.GuardTableMissing.On(cluster.Object{Name: "nftables table " + steer.GuardName},
				fmt.Sprintf(
					"is missing, so selected pods use the node's IP for a moment if other software flushes nftables: %v: "+
						"make that software flush only its own tables", err)))
		}
	}
	return problems
}

// Count reads the packet counters before and after the host's firewall now, without waiting for Run.
func (f *Filter) Count(ctx context.Context) { f.hostFirewall.count(ctx) }

// Outages returns the outages that the host's firewall causes: it drops all tunnel packets of an address family, or all
// forwarded packets of one of the routes.
func (f *Filter) Outages(routes []cluster.PlannedRoute) []cluster.Outage {
	return f.hostFirewall.outages(routes)
}

// MayHaveDropped reports whether the host's firewall has dropped pods' packets after the time, while the route had traffic. Only
// a gateway knows that. The counters do not show whose packets those were.
func (f *Filter) MayHaveDropped(route uint16, after time.Time) bool {
	f.hostFirewall.mu.Lock()
	defer f.hostFirewall.mu.Unlock()
	return f.hostFirewall.suspectedAfter[snat.RouteCounter(route)].After(after)
}

// Notes returns a note for the status if the host's firewall forwards no packet of the node's own pods. That is not among the
// Problems, because a NetworkPolicy may intend it.
func (f *Filter) Notes() []cluster.Problem { return f.hostFirewall.notes() }

// Pending returns the differences between the kernel and the table, with its accept rules. Set elements are compared only
// for the addresses in about.
func (f *Filter) Pending(ctx context.Context, table netfilter.Table, about []netip.Addr) ([]netfilter.Pending, error) {
	found, err := f.applier.Pending(ctx, table, about)
	return append(found, f.hostFirewall.pending(ctx, table.Family)...), err
}

// Missing returns the features that the rules need and the kernel lacks. It ignores a failure to probe, because Apply
// then fails too.
func (f *Filter) Missing(ctx context.Context) []string {
	missing, _ := f.applier.Missing(ctx)
	return missing
}

// Absent reports whether the kernel is known to lack the table. The table always has counters, so no counters means no table.
func (f *Filter) Absent(ctx context.Context) bool {
	counters, err := f.Counters(ctx)
	return err == nil && len(counters) == 0
}

// Counters returns the table's counters by name.
func (f *Filter) Counters(ctx context.Context) (map[string]netfilter.Counts, error) {
	return f.applier.Counters(ctx, f.table)
}
