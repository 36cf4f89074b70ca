package agent

import (
	"errors"
	"io/fs"
	"log/slog"
	"reflect"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
)

// deletedRoutes remembers recently deleted EgressRoutes, whose destinations stay blocked for a while (see cluster.DeletedRoutes).
// It saves them in a file, to survive a restart. Only the goroutine that applies the view, this node's part of the cluster state,
// may use it.
type deletedRoutes struct {
	cluster.DeletedRoutes
	file    string
	log     *slog.Logger
	reapply func() // requests an apply

	before  cluster.Snapshot      // the view at the last call of follow
	saved   cluster.DeletedRoutes // the content of file
	builder cluster.Builder
	timer   *time.Timer // calls reapply when the next route stops blocking
}

// restore reads the deleted routes that the previous agent has saved. view is that agent's last view. The first call of follow
// compares it with the present one, and so finds the routes that were deleted while no agent ran.
func (v *deletedRoutes) restore(view cluster.Snapshot) {
	saved, err := savedview.RestoreDeleted(v.file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.log.Warn("cannot read the routes that were deleted before the restart", "error", err)
	}
	for i, r := range saved.Routes {
		if now := time.Now(); r.DeletedAt.After(now) { // the clock was set back
			saved.Routes[i].DeletedAt = now
		}
	}
	v.before = view
	v.DeletedRoutes = saved
	v.saved = v.DeletedRoutes
}

// follow records the routes that have been deleted since the last view. It returns the plan with a blocking route added for each
// deleted route that still blocks its destinations. plan must be built from view.
func (v *deletedRoutes) follow(view cluster.Snapshot, plan cluster.Plan) cluster.Plan {
	v.DeletedRoutes = v.Follow(v.before, view, time.Now())
	v.before = view
	if v.timer != nil {
		v.timer.Stop()
	}
	if end := v.NextExpiry(); !end.IsZero() {
		v.timer = time.AfterFunc(time.Until(end), v.reapply)
	}
	if !reflect.DeepEqual(v.DeletedRoutes, v.saved) {
		v.save()
	}
	return v.WithBlockingRoutes(&v.builder, view, plan)
}

func (v *deletedRoutes) save() {
	if err := savedview.SaveDeleted(v.file, v.DeletedRoutes); err != nil {
		v.log.Error("cannot save the deleted routes: a restart would stop blocking their destinations", "error", err)
		return
	}
	v.saved = v.DeletedRoutes
}
