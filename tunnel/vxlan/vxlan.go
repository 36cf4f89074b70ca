// Package vxlan puts a tunnel.Plan into the kernel: one VXLAN-GPE device in
// external mode, ip rules that lead marked packets to our routing tables, and in
// those the routes that carry the far tunnel end.
//
// What is wanted is compared with what the kernel lists, never with memory, so
// Apply is also the repair. The agent and the gateway of one host share the device
// and have tables of their own; neither touches the other's.
package vxlan

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/tunnel"
)

// Protocol marks our routes and rules (rtm_protocol, FRA_PROTOCOL). It is of no
// routing daemon in include/uapi/linux/rtnetlink.h.
const Protocol = 83

// Applier belongs to the network namespace that it was made in.
type Applier struct {
	cfg tunnel.Config
	log *slog.Logger

	mu      sync.Mutex
	conn    *conn
	mirrors map[uint8]*mirror // by address family
	six     netip.Addr        // the tunnel end in IPv6 that was applied last; most hosts never have one
}

func familyOf(ipv6 bool) uint8 {
	if ipv6 {
		return unix.AF_INET6
	}
	return unix.AF_INET
}

// New opens the kernel's interface and changes nothing.
func New(cfg tunnel.Config, log *slog.Logger) (*Applier, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tunnel configuration: %w", err)
	}
	c, err := dial()
	if err != nil {
		return nil, err
	}
	a := &Applier{cfg: cfg, log: log, conn: c, mirrors: map[uint8]*mirror{}}
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		m, err := newMirror(c, family, announcements)
		if err != nil {
			return nil, errors.Join(err, a.Close())
		}
		a.mirrors[family] = m
	}
	return a, nil
}

// Close lets go of the kernel's interface; what was applied stays.
func (a *Applier) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	errs := []error{a.conn.close()}
	for _, m := range a.mirrors {
		errs = append(errs, m.hears.close())
	}
	return errors.Join(errs...)
}

// Apply makes the device, and what is ours in the plan's tables, equal to the
// plan. What cannot be done is in the error; the rest is done. Both address families have
// the one device, which goes by the tunnel end in IPv4 where there is one.
func (a *Applier) Apply(ctx context.Context, plan tunnel.Plan) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	plan, refused := served(plan)
	if !plan.Local.IsValid() {
		return refused
	}
	if plan.IPv6 {
		a.six = plan.Local
	}
	oif, err := a.device(ctx, a.decides(plan.Local))
	if err != nil {
		return errors.Join(refused, err)
	}
	at, err := a.end(plan, oif)
	if err != nil {
		return errors.Join(refused, err)
	}
	return errors.Join(refused, a.tables(ctx, plan, at, a.mirrors[familyOf(plan.IPv6)].look))
}

// Remove takes away what is ours in the plan's tables and the rules that lead
// there. The device stays: another program may be using it.
func (a *Applier) Remove(ctx context.Context, plan tunnel.Plan) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if plan.IPv6 {
		a.six = netip.Addr{}
	}
	family := familyOf(plan.IPv6)
	nothing := tunnel.Plan{IPv6: plan.IPv6, FirstTable: plan.FirstTable, LastTable: plan.LastTable}
	err := a.tables(ctx, nothing, end{}, func(first, last, about int) ([]*entry, error) { return a.conn.listed(family, first, last, about) })
	return errors.Join(err, a.mirrors[family].rest())
}

// rounds bounds how often a removal is looked over again.
const rounds = 5

// tables brings rules and routes to the plan. In the kernel's requests to delete,
// what a rule or route does not have means any, so that removing one that others
// made up under our protocol can hit one of ours: then the outcome is looked at.
func (a *Applier) tables(ctx context.Context, plan tunnel.Plan, at end, look looking) error {
	for range rounds {
		vague, err := a.pass(ctx, plan, at, look)
		if err != nil || !vague {
			return err
		}
	}
	return fmt.Errorf("tables %d to %d keep changing while they are brought to the plan", plan.FirstTable, plan.LastTable)
}

// pass is one comparison and what follows from it. The order keeps packets from
// meeting half of it: routes before the rule that leads to them, throw routes
// before the tunnel routes whose outer packets need them, and the reverse for
// what goes.
func (a *Applier) pass(ctx context.Context, plan tunnel.Plan, at end, look looking) (vague bool, err error) {
	put, stale, errRoutes := diffRoutes(plan, at, look)
	add, drop, errRules := a.diffRules(plan)
	if errRules != nil { // without them the order cannot be kept
		return false, errors.Join(errRoutes, errRules)
	}
	reqs := slices.Concat(put, add, drop, stale)
	if len(reqs) == 0 {
		return false, errRoutes
	}
	err = a.conn.change(ctx, reqs)
	if plan.IPv6 {
		err = withCure(err)
	}
	a.log.Info("tunnel routes changed", "tables", fmt.Sprintf("%d-%d", plan.FirstTable, plan.LastTable),
		"routes_put", len(put), "routes_removed", len(stale), "rules_added", len(add), "rules_removed", len(drop))
	vague = slices.ContainsFunc(reqs, func(r request) bool { return r.vague })
	return vague, errors.Join(errRoutes, err)
}

// withCure adds what helps where the kernel cannot do what IPv6 takes.
func withCure(err error) error {
	if errors.Is(err, unix.EAFNOSUPPORT) || errors.Is(err, unix.EOPNOTSUPP) {
		return fmt.Errorf("this kernel does not route IPv6 by mark: start it without ipv6.disable=1, or take one with CONFIG_IPV6_MULTIPLE_TABLES: %w", err)
	}
	return err
}

// barsShortcut reports whether the shortcut would lead packets past a rule that may be for them.
func (a *Applier) barsShortcut(r listedRule) bool {
	return a.cfg.Skips(r.Priority) && (r.protocol != Protocol || r.Mask == 0)
}

func (a *Applier) diffRules(plan tunnel.Plan) (add, drop []request, err error) {
	list, err := a.conn.allRules(familyOf(plan.IPv6))
	if err != nil {
		return nil, nil, err
	}
	if !slices.ContainsFunc(list, a.barsShortcut) {
		plan.Rules = slices.Concat(plan.Rules, plan.Shortcut)
	}
	settled := make(map[tunnel.Rule]bool, len(plan.Rules))
	for _, r := range list {
		if r.protocol != Protocol || r.Table < plan.FirstTable || r.Table > plan.LastTable {
			continue
		}
		if !r.odd && slices.Contains(plan.Rules, r.Rule) && !settled[r.Rule] {
			settled[r.Rule] = true
			continue
		}
		drop = append(drop, deleteRule(r))
	}
	for _, r := range plan.Rules {
		if !settled[r] {
			settled[r] = true
			add = append(add, addRule(r))
		}
	}
	return add, drop, nil
}
