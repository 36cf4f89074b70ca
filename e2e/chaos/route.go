package chaos

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// routeEvery is how often one routed VIP's route moves.
const routeEvery = 200 * time.Millisecond

// router moves the routes of routed VIPs to gateways that it picks at random, regardless of who holds them.
type router struct {
	mu      sync.Mutex
	avoided []int // nodes that a real router would soon stop delivering to
	moves   int
	err     error
}

// moveRoutes moves routes until the context ends.
func (w *world) moveRoutes(ctx context.Context, seed uint64) {
	r := rand.New(rand.NewPCG(seed, 1))
	tick := time.NewTicker(routeEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		vip, j := w.Options.VIPs[r.IntN(len(w.Options.VIPs))], 1+r.IntN(w.Options.Nodes)
		w.router.mu.Lock()
		if !slices.Contains(w.router.avoided, j) && w.router.err == nil {
			w.router.err = w.RouteVIP(vip, j)
			w.router.moves++
		}
		w.router.mu.Unlock()
	}
}

// avoid takes all routes off the nodes that cannot relay during a step, and keeps them off until the next call. Without
// faults it allows all nodes again.
func (w *world) avoid(faults []Fault, at map[Role]int) error {
	if !w.Options.Routed {
		return nil
	}
	w.router.mu.Lock()
	defer w.router.mu.Unlock()
	w.router.avoided = nil
	for _, f := range faults {
		for _, role := range Roles {
			if reach := f.reach(); reach != nil && !slices.Contains(reach, role) {
				w.router.avoided = append(w.router.avoided, at[role])
			}
		}
	}
	left := slices.DeleteFunc(slices.Clone(w.Options.GatewayNodes), func(j int) bool { return slices.Contains(w.router.avoided, j) })
	for _, vip := range w.Options.VIPs {
		if j, err := w.RoutedTo(vip); err == nil && len(left) > 0 && !slices.Contains(left, j) {
			w.router.err = errors.Join(w.router.err, w.RouteVIP(vip, left[0]))
		}
	}
	return w.router.err
}
