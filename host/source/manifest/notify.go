package manifest

import (
	"context"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// notifier lets a Source rest between its full scans while nothing changes. Notifications only bring the next poll forward: the
// polls find the changes, also on a file system that sends none. A nil notifier never rests.
type notifier struct {
	watcher *fsnotify.Watcher
	changed chan struct{}
}

// newNotifier returns nil if the host has no inotify instance left.
func newNotifier() *notifier {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return nil
	}
	return &notifier{watcher: watcher, changed: make(chan struct{}, 1)}
}

// run passes on the notifications until the context ends.
func (n *notifier) run(ctx context.Context) {
	defer n.watcher.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.watcher.Events:
		case <-n.watcher.Errors: // events were lost
		}
		select {
		case n.changed <- struct{}{}:
		default:
		}
	}
}

func (n *notifier) watch(dir string) {
	if n != nil {
		_ = n.watcher.Add(dir) // the full scans cover a directory that cannot be watched
	}
}

func (n *notifier) unwatch(dir string) {
	if n != nil {
		_ = n.watcher.Remove(dir) // the kernel has done so if the directory was deleted
	}
}

// awaitPoll waits until the next poll is due, and reports false if the context ends first.
func (s *Source) awaitPoll(ctx context.Context) bool {
	if s.notifier != nil && s.ready && s.root != nil && len(s.waiting) == 0 && len(s.pendingDeletions.paths) == 0 {
		select {
		case <-ctx.Done():
		case <-s.notifier.changed:
		case <-time.After(time.Until(s.nextFullScan)):
			return true
		}
	}
	return reconcile.Pause(ctx, reconcile.UntilNext(s.pollEvery))
}
