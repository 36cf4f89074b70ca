package routed

import (
	"context"
	"net/http"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/server"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/freebind"
	"github.com/sallyport/sallyport/internal/portowner"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
)

// healthRetry is the longest pause before another try at a health port that could not be opened.
const healthRetry = 5 * time.Second

// newHealthLoop returns the loop that answers a load balancer's TCP and HTTP checks at a VIP. Every gateway listens, but only
// the holder gets the checks: on the others, the fence (nftables rules) drops the VIP's packets.
func (a *Announcer) newHealthLoop(v vip.VIP) *reconcile.Loop {
	loop := reconcile.New("health port", a.env.Log.With("vip", v.Addr), nil)
	loop.MaxRetry = healthRetry
	loop.Failure = "cannot listen for --health-port, will retry"
	loop.Do = func(ctx context.Context) error {
		if a.env.Host.CheckFamily(v) != nil { // the kernel lacks the VIP's address family
			return nil
		}
		listener, err := freebind.Listen(ctx, netip.AddrPortFrom(v.Source(), a.cfg.HealthPort))
		if err != nil {
			return portowner.PortTaken(err, "tcp", a.cfg.HealthPort)
		}
		// Do blocks while it serves, so it clears the loop's earlier error itself.
		loop.Recovered()
		a.Wake()
		return server.ServeOn(ctx, listener, "--health-port", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), a.env.Log)
	}
	return loop
}

// serveHealth serves the health ports until the context ends.
func (a *Announcer) serveHealth(ctx context.Context) error {
	var tasks []task.Task
	for _, loop := range a.health {
		tasks = append(tasks, task.Task{Name: "health port", Priority: priority.Urgent, Run: loop.RunNow})
	}
	return task.RunTasks(ctx, tasks)
}

// healthFault returns why the VIP's health port is closed, or "". A load balancer would send nothing to such a holder.
func (a *Announcer) healthFault(v vip.VIP) string {
	if loop := a.health[v.Addr]; loop != nil {
		if err := loop.Err(); err != nil {
			return "cannot listen for --health-port: " + err.Error()
		}
	}
	return ""
}
