package holders

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// helloHeadStart is how long SendHellos waits for one VIP's reply before it greets the next VIP. A reply lists all VIPs of that
// holder, which then need no hello of their own.
const helloHeadStart = 100 * time.Millisecond

// SendHellos periodically sends the holders a hello, until the context ends. A hello is a request that tells a holder three things:
//   - which VIPs this node has rules for, with their blocks (CIDRs of further egress IPs that move with a VIP). Without a hello,
//     the holder has to find that out by pings, which the node's firewall may drop.
//   - the faults for which the node drops its own pods' traffic (Hello.Stopped). No holder can see those.
//   - the node's problems with routes, for the routes' conditions.
func (r *Reporter) SendHellos(ctx context.Context) {
	var mu sync.Mutex                         // guards nextHelloAt
	nextHelloAt := map[netip.Addr]time.Time{} // by VIP, when its holder wants the next hello
	var previous holderapi.Hello
	var requests sync.WaitGroup
	defer requests.Wait()
	reconcile.Every(ctx, holderapi.HelloEvery, func(ctx context.Context) {
		plan := r.Plan()
		now := time.Now()
		hello := r.hello(plan)
		vips := vipsNeedingHello(plan)
		// If the node has faults, or had some in the previous round, tell the holders of all VIPs that its pods use.
		if len(previous.Stopped)+len(hello.Stopped) > 0 {
			vips = append(vips, usedVIPs(plan)...)
		}
		vips = cluster.SortedAddrs(append(vips, vipsOfRoutes(r.Routes(), slices.Concat(previous.Problems, hello.Problems))...))
		// If the faults have changed, all hellos are due at once.
		if !maps.Equal(previous.Stopped, hello.Stopped) || !slices.Equal(previous.Problems, hello.Problems) {
			mu.Lock()
			clear(nextHelloAt)
			mu.Unlock()
		}
		previous = hello
		for _, vip := range vips {
			mu.Lock()
			notDueYet := now.Before(nextHelloAt[vip])
			mu.Unlock()
			if notDueYet {
				continue
			}
			// Send in the background. Go on to the next VIP when the request has ended, or after helloHeadStart.
			headStart, answered := context.WithTimeout(ctx, helloHeadStart)
			requests.Go(func() {
				defer answered()
				welcome, err := r.sendHello(ctx, vip, hello)
				if err != nil {
					r.Log.Debug("the holder has not answered a hello", "vip", vip, "error", err)
					return
				}
				mu.Lock()
				defer mu.Unlock()
				for _, held := range welcome.Held {
					// Again is the interval that the holder asks for. Half a tick is taken off, so that a tick that comes
					// slightly early does not delay the hello by a whole tick.
					nextHelloAt[held] = now.Add(welcome.Again() - holderapi.HelloEvery/2)
				}
			})
			<-headStart.Done()
		}
	})
}

func (r *Reporter) sendHello(ctx context.Context, vip netip.Addr, hello holderapi.Hello) (holderapi.Welcome, error) {
	ctx, cancel := context.WithTimeout(ctx, holderapi.HelloEvery)
	defer cancel()
	holder := r.Client(vip)
	defer holder.Close()
	return holder.Greet(ctx, hello)
}

func (r *Reporter) hello(plan cluster.Plan) holderapi.Hello {
	// Leave out the VIPs of an address family whose rules could not be installed.
	vips := slices.DeleteFunc(slices.Clone(plan.VIPs), func(vip netip.Addr) bool { return r.RulesError(inet.FamilyOf(vip)) != nil })
	problems := slices.SortedStableFunc(slices.Values(cluster.SortProblems(r.Problems())), cluster.ByUrgency)
	problems = problems[:min(len(problems), holderapi.MostProblems)]
	return holderapi.Hello{VIPs: vips, Blocks: plan.Blocks, Stopped: r.stoppedVIPs(plan), Problems: problems}
}

// vipsOfRoutes returns the VIPs of the routes that have the problems.
func vipsOfRoutes(routes []cluster.PlannedRoute, problems []cluster.Problem) (vips []netip.Addr) {
	for _, r := range routes {
		if slices.ContainsFunc(problems, func(p cluster.Problem) bool { return p.Object.Name == r.Name }) {
			vips = append(vips, r.VIPs...)
		}
	}
	return vips
}

// stoppedVIPs returns, for each VIP that the node's pods use, the node's faults that drop the traffic to it.
func (r *Reporter) stoppedVIPs(plan cluster.Plan) map[netip.Addr]cluster.Faults {
	vips := usedVIPs(plan)
	if len(vips) == 0 {
		return nil
	}
	stopped := map[netip.Addr]cluster.Faults{}
	for _, o := range r.Outages() {
		for _, vip := range vips {
			// Ignore an outage whose evidence is old (Stale), such as a firewall that has dropped no packet lately.
			if o.Affects(vip) && !o.Stale {
				stopped[vip] |= o.Fault
			}
		}
	}
	return stopped
}

// usedVIPs returns the VIPs of the routes that select pods of this node.
func usedVIPs(plan cluster.Plan) (vips []netip.Addr) {
	for _, r := range plan.Routes {
		if r.Pods > 0 {
			vips = append(vips, r.VIPs...)
		}
	}
	return vips
}

// vipsNeedingHello returns the VIPs whose block is used by pods of this node, and those with callbacks (inbound connections to
// a VIP). Their holders need to know whether this node's rules are ready for those features.
func vipsNeedingHello(plan cluster.Plan) (vips []netip.Addr) {
	for _, r := range plan.Routes {
		// Sources is set only if the route is SNATed to an address of a block.
		if r.Sources != nil && r.Pods > 0 {
			vips = append(vips, r.VIPs...)
		}
	}
	for _, c := range plan.Callbacks {
		vips = append(vips, c.VIP)
	}
	return cluster.SortedAddrs(vips)
}
