package lab

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// RouteVIP makes the router of a routed lab deliver a VIP's packets to node j, in one step. In a cloud, node j
// is also the only one that may then send them.
func (l *Lab) RouteVIP(vip netip.Addr, j int) error {
	if !l.IsRouted(vip) {
		return fmt.Errorf("route %s to %s: it is not a routed VIP", vip, NodeName(j))
	}
	r, err := l.machine(Router)
	if err != nil {
		return err
	}
	l.Options.Log.Info("VIP routed", "vip", vip, "node", NodeName(j))
	route := func() error { return l.routeToNode(r, netip.PrefixFrom(vip, vip.BitLen()), j) }
	if l.Options.Cloud != nil {
		return l.attach(r, vip, j, route)
	}
	if block, has := l.Options.Blocks[vip]; has {
		return errors.Join(route(), l.routeToNode(r, block, j))
	}
	return route()
}

// RouteVIPs calls RouteVIP for all routed VIPs.
func (l *Lab) RouteVIPs(j int) error {
	var errs []error
	for _, v := range l.routedVIPs() {
		errs = append(errs, l.RouteVIP(v, j))
	}
	return errors.Join(errs...)
}

func (l *Lab) routedVIPs() []netip.Addr {
	return slices.DeleteFunc(slices.Clone(l.Options.VIPs), func(v netip.Addr) bool { return !l.IsRouted(v) })
}

// RoutedTo returns the node to which the router sends a VIP's packets.
func (l *Lab) RoutedTo(vip netip.Addr) (int, error) {
	r, err := l.machine(Router)
	if err != nil {
		return 0, err
	}
	routes, err := r.nl.RouteGet(vip.AsSlice())
	if err != nil {
		return 0, fmt.Errorf("look up the router's route to %s: %w", vip, err)
	}
	return r.nodeBehind(routes[0].LinkIndex)
}

// nodeBehind returns the node that an interface of the router leads to.
func (m *machine) nodeBehind(index int) (j int, err error) {
	link, err := m.nl.LinkByIndex(index)
	if err != nil {
		return 0, fmt.Errorf("find interface %d in %s: %w", index, m.Name, err)
	}
	if _, err := fmt.Sscanf(link.Attrs().Name, "n%d", &j); err != nil {
		return 0, fmt.Errorf("the router's %s leads to no node", link.Attrs().Name)
	}
	return j, nil
}

// followEvery is how often FollowHolder looks at the nodes' addresses.
const followEvery = 20 * time.Millisecond

// FollowHolder routes each VIP to its holder, with a delay, as a BGP speaker would. It continues until stop is called
// or the lab ends.
func (l *Lab) FollowHolder(delay time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	for _, v := range l.routedVIPs() {
		all.Go(func() { l.follow(ctx, v, delay) })
	}
	stop = func() { cancel(); all.Wait() }
	l.onClose(func() error { stop(); return nil })
	return stop
}

func (l *Lab) follow(ctx context.Context, vip netip.Addr, delay time.Duration) {
	var holders []int // in the order in which they got the address: a dead node keeps it for a while
	var routed int
	var due time.Time
	tick := time.NewTicker(followEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		now, err := l.Holders(vip)
		if err != nil { // a node reboots
			continue
		}
		holders = slices.DeleteFunc(holders, func(j int) bool { return !slices.Contains(now, j) })
		for _, j := range now {
			if !slices.Contains(holders, j) {
				holders, due = append(holders, j), time.Now().Add(delay)
			}
		}
		if len(holders) == 0 || time.Now().Before(due) {
			continue
		}
		if latest := holders[len(holders)-1]; latest != routed && l.RouteVIP(vip, latest) == nil {
			routed = latest
		}
	}
}
