//go:build linux

package view

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// Source reads the cluster state, from the API server or from a directory. Run delivers a whole Snapshot once it has read
// everything, and again after every change. It returns when its context ends.
type Source interface {
	Run(ctx context.Context, deliver func(cluster.Snapshot)) error
}

// View keeps the newest Snapshot of a source, which the comments call the view. It also saves the last good one on disk, so that
// the process can start while the source is unavailable.
type View struct {
	source  Source
	file    string
	changed func()
	log     *slog.Logger
	// roster stores all pods of the cluster compactly. It is nil except on a gateway, whose view then has only the pods that it
	// needs (see podfilter.go). If sourceFillsRoster is true, the source writes pods straight to the roster, and delivers
	// Snapshots without pods.
	roster            *podstore.Store
	sourceFillsRoster bool
	outside           cluster.Outside // the gateways that run outside the cluster; Snapshot lists them as Nodes

	mu           sync.Mutex
	snap         cluster.Snapshot          // the view
	joined       cluster.Memo[joinedNodes] // caches snap's Nodes with outside added
	hasSnapshot  bool                      // snap is set, by the source or from the saved file
	live         bool                      // snap comes from the source
	podsOutdated bool                      // snap has changed since its pods were last taken from the roster
	lastComplete time.Time                 // when the view was last known to be complete and current; zero: never
	// savedRemainder has the objects from the saved file that may still stand in for missing or invalid ones of the source (see
	// deliver). It is nil once there are none.
	savedRemainder *cluster.Snapshot

	dirty reconcile.Signal // signals that the view must be saved
}

const (
	// sourceTimeout is how long a start waits for the source before it uses the saved view.
	sourceTimeout = time.Second
	// saveAfter is how long after a change the view is written to disk.
	saveAfter = 2 * time.Second
	// Encoding a view of thousands of pods takes as long as applying it. So the next save waits saveDelayFactor times
	// as long as the last one took, but at most maxSaveDelay.
	saveDelayFactor, maxSaveDelay = 100, 15 * time.Second
)

// NewView returns a View that calls changed whenever Snapshot has something new.
func NewView(source Source, stateDir, program string, changed func(), log *slog.Logger) *View {
	return &View{
		source: source, file: filepath.Join(stateDir, program+"-view.json"), changed: changed, log: log,
		dirty: reconcile.NewSignal(),
	}
}

// File returns the path at which the last good view is saved.
func (v *View) File() string { return v.file }

// Snapshot returns the newest view, or false if there is none yet.
func (v *View) Snapshot() (cluster.Snapshot, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.withOutside(v.snap), v.hasSnapshot
}

// Live reports whether the view comes from the source rather than from the saved file.
func (v *View) Live() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.live
}

// Current reports whether the view is live, and still follows the source's routes, namespaces and pods. An invalid object does not
// count against that.
func (v *View) Current() bool {
	if s, ok := v.source.(interface{ Current() bool }); ok {
		return v.Live() && s.Current()
	}
	return v.Live() && len(v.Problems()) == 0
}

// Age returns the time since the view was last known to be complete and current. It returns false if the source has
// never given such a view and none was saved.
func (v *View) Age() (time.Duration, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return time.Since(v.lastComplete), !v.lastComplete.IsZero()
}

// refreshAge resets the view's age if the source is healthy and the view complete. A source delivers nothing while
// nothing changes, so its health has to be polled.
func (v *View) refreshAge(now time.Time) {
	if len(v.Problems()) > 0 {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.live && !v.snap.Incomplete() {
		v.lastComplete = now
	}
}

// trackAge calls refreshAge every second until the context ends.
func (v *View) trackAge(ctx context.Context) error {
	reconcile.Every(ctx, time.Second, func(context.Context) { v.refreshAge(time.Now()) })
	return nil
}

// Saved returns the view that is saved on disk, or false if there is none. Before Run begins, that is the last good
// view of an earlier run.
func (v *View) Saved() (cluster.Snapshot, bool) {
	s, err := savedview.Restore(v.file)
	s.Nodes, _ = v.outside.Join(s.Nodes)
	return s, err == nil
}

// Problems returns the reasons why the source cannot deliver a newer view, if the source reports them.
func (v *View) Problems() []cluster.Problem {
	if s, ok := v.source.(interface{ Problems() []cluster.Problem }); ok {
		return s.Problems()
	}
	return nil
}

// Run follows the source until the context ends.
func (v *View) Run(ctx context.Context) error {
	v.loadSaved()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		return v.source.Run(ctx, func(s cluster.Snapshot) {
			if v.deliver(s) {
				v.markDirty()
			}
		})
	})
	g.Go(func() error { return v.fallBackToSaved(ctx) })
	g.Go(func() error { return v.runSaves(ctx) })
	g.Go(func() error { return v.trackAge(ctx) })
	return g.Wait()
}

// deliver accepts a view from the source, and reports whether the view has changed.
//
// If the source is a directory, a manifest may have broken while this process was down, or the directory may not be mounted yet.
// That must not remove routes, or their pods would use the node's IP. So until the source has read everything, deliver adds the
// saved objects that it lacks. After that, an object keeps its saved version only if the source rejects it as invalid.
func (v *View) deliver(s cluster.Snapshot) bool {
	v.mu.Lock()
	if v.savedRemainder != nil {
		switch {
		case s.Empty():
			s.Problems = append(s.Problems, cluster.SourceEmpty.On(cluster.Object{Name: "source"},
				"it has no objects at all: using the saved cluster state until it has some"))
		case !s.Incomplete(): // the source has read everything: keep only the saved forms of invalid objects
			*v.savedRemainder = s.LastValidVersions(*v.savedRemainder)
		}
		s = s.WithMissing(*v.savedRemainder)
		if v.savedRemainder.Empty() {
			v.savedRemainder = nil
		}
	}
	// Without a roster, every delivery counts as a change. With one, moveToRoster compares s with the last view.
	changed := v.roster == nil || v.moveToRoster(&s)
	v.snap, v.hasSnapshot, v.live = s, true, true
	v.mu.Unlock()
	v.refreshAge(time.Now())
	if changed {
		v.changed()
	}
	return changed
}

// loadSaved reads the saved view into savedRemainder, before the source is asked.
func (v *View) loadSaved() {
	s, err := savedview.Restore(v.file)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		v.log.Error("the saved cluster state cannot be used", "error", err)
	default:
		v.savedRemainder = &s
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.roster != nil {
			v.roster.ReplacePods(s.Pods)
			v.snap.Pods = s.Pods // in case the view is saved before any pods are taken from the roster
		}
		if info, err := os.Stat(v.file); err == nil {
			v.lastComplete = info.ModTime()
		}
	}
}

// fallBackToSaved uses the saved view if the source has delivered nothing in time.
func (v *View) fallBackToSaved(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return nil
	case <-time.After(sourceTimeout):
	}
	v.mu.Lock()
	useSaved := !v.hasSnapshot && v.savedRemainder != nil
	if useSaved {
		v.snap, v.hasSnapshot = *v.savedRemainder, true
	}
	v.mu.Unlock()
	if useSaved {
		v.log.Warn("--source is not available yet: using the saved cluster state", "file", v.file)
		v.changed()
	} else if !v.Live() {
		v.log.Warn("--source is not available yet and no cluster state was saved: waiting", "file", v.file)
	}
	return nil
}

// markDirty has the view saved soon.
func (v *View) markDirty() {
	v.dirty.Kick()
}

// runSaves writes the view to disk a while after each change. Saving immediately would take the CPU from applying the change.
func (v *View) runSaves(ctx context.Context) error {
	pause := saveAfter
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-v.dirty:
		}
		select {
		case <-ctx.Done():
		case <-time.After(pause):
		}
		v.mu.Lock()
		s := v.snap
		v.mu.Unlock()
		began := time.Now()
		var err error
		// If this is a real-time process, NotRealTime saves on a thread at nice -20. Normal priority would be too low: on a busy
		// host the thread would wait long for a CPU, and so prolong the garbage collector's pauses.
		priority.NotRealTime(func() { err = savedview.Save(v.file, s) })
		if err != nil {
			v.log.Error("cannot save the cluster state: a restart without --source would use an older state",
				"error", fmt.Errorf("save %s: %w", v.file, err))
		}
		pause = saveDelay(time.Since(began))
		if err != nil && ctx.Err() == nil { // retry, because a quiet cluster may bring no other change
			pause = maxSaveDelay
			v.markDirty()
		}
	}
}

// saveDelay returns how long after the next change to save, given how long the last save took.
func saveDelay(took time.Duration) time.Duration {
	return min(max(saveAfter, saveDelayFactor*took), maxSaveDelay)
}

// AgeSeconds returns Age for a status. It is nil if the view has never been current.
func (v *View) AgeSeconds() *float64 {
	if age, ok := v.Age(); ok {
		return new(age.Seconds())
	}
	return nil
}
