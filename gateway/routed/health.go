package routed

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"

	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/internal/freebind"
)

// serveHealth answers a load balancer's TCP and HTTP checks at each VIP. The fence lets them in only on the holder.
func (a *Announcer) serveHealth(ctx context.Context) error {
	if a.cfg.HealthPort == 0 {
		return nil
	}
	var tasks []host.Task
	for _, v := range a.env.VIPs {
		tasks = append(tasks, host.Task{Name: "health port", Run: func(ctx context.Context) error {
			if a.env.Host.Speaks(v) != nil {
				return nil
			}
			listener, err := freebind.Listen(ctx, netip.AddrPortFrom(v.Source(), a.cfg.HealthPort))
			if err != nil {
				return fmt.Errorf("listen for --health-port: %w", host.PortTaken(err, "tcp", a.cfg.HealthPort))
			}
			return host.ServeOn(ctx, listener, "--health-port", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}), a.env.Log)
		}})
	}
	return host.RunTasks(ctx, tasks)
}
