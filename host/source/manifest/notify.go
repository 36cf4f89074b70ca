package manifest

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/fsnotify/fsnotify"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// notifier lets a Source rest between its full scans while nothing changes. Notifications only bring the next poll forward: the
// polls find the changes, also on a file system that sends none. A nil notifier never rests.
type notifier struct {
	watcher *fsnotify.Watcher
	changed reconcile.Signal

	mu    sync.Mutex
	paths map[string]bool // with a notification since the last poll
	lost  bool            // there were more
}

// maxNotified limits the memory for the notifications that arrive during a slow poll.
const maxNotified = 10_000

// newNotifier returns nil if the host has no inotify instance left.
func newNotifier() *notifier {
	watcher, err := fsnotify.NewWatcher()
	if err != nil {
		return nil
	}
	return &notifier{watcher: watcher, changed: reconcile.NewSignal(), paths: map[string]bool{}}
}

// run passes on the notifications until the context ends.
func (n *notifier) run(ctx context.Context) {
	defer n.watcher.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-n.watcher.Events:
			n.note(filepath.Clean(event.Name), false)
		case err := <-n.watcher.Errors: // the kernel's queue has overflowed
			n.note("", err != nil)
		}
		n.changed.Kick()
	}
}

func (n *notifier) note(path string, lost bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.lost = n.lost || lost || len(n.paths) >= maxNotified; !n.lost {
		n.paths[path] = true
	}
}

// take returns the paths that have changed since the last call, so that a poll need not check their neighbours. It returns nil
// if any file may have changed. That includes a switched link or directory, as in a ConfigMap's volume.
func (n *notifier) take() map[string]bool {
	if n == nil {
		return nil
	}
	n.mu.Lock()
	paths, lost := n.paths, n.lost
	n.paths = map[string]bool{}
	n.lost = false
	n.mu.Unlock()
	if lost || len(paths) == 0 { // without notifications, only a directory's stamp tells of a change
		return nil
	}
	for path := range paths {
		if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
			return nil
		}
	}
	return paths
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
