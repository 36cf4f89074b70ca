package chaos

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// alertsFile is relative to the checkout, from which make runs chaos.
const alertsFile = "charts/sallyport/files/alerts.yaml"

// unalerted returns an error for each alert that neither an oddity nor a stall of the machine explains.
func (r *healthyRun) unalerted(ctx context.Context) error {
	fired, err := r.alerts.Fired(ctx, alertsFile)
	stalled := r.witness.Within(r.began, time.Now()) >= r.world.LeaseEndingStall()/2
	fired = slices.DeleteFunc(fired, func(alert string) bool {
		return (stalled && strings.Contains(alert, "SallyportLeaseNearlyLost")) ||
			slices.ContainsFunc(r.day.Oddities, func(o *Oddity) bool { return o.alert != nil && o.alert.MatchString(alert) })
	})
	if len(fired) > 0 {
		return violated("alerts fire: %s", strings.Join(fired, ", "))
	}
	return err
}

// alerted waits until the metrics of the moment would fire an alert.
func (r *lastingRun) alerted(ctx context.Context) error {
	return lab.AwaitEvery(ctx, 5*time.Second, backWithin, func() error {
		fired, err := r.alerts.Fired(ctx, alertsFile)
		if err == nil && len(fired) == 0 {
			return violated("no alert fires")
		}
		r.say("  alerts: %.300s", strings.Join(fired, ", "))
		return err
	})
}
