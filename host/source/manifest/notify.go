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

// A Source finds changes by polling. An ordinary poll compares each directory's "stamp", its stat(2) result, with the last one.
// A "full scan" is a poll that checks every file too (see fullScanEvery). To save CPU time, a Source with nothing left to do
// "rests": it skips the ordinary polls until inotify reports a change, or the next full scan is due. On a file system that sends
// no notifications, the full scans still find every change.

// notifier collects the inotify notifications for a Source. With a nil notifier, the Source never rests.
type notifier struct {
	watcher *fsnotify.Watcher
	changed reconcile.Signal

	mu    sync.Mutex
	paths map[string]bool // with a notification since the last poll
	lost  bool            // paths is incomplete, because it or the kernel's queue has overflowed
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

// take returns the paths that have changed since the last call, so that a poll need not check the other files of their
// directories. It returns nil if any file may have changed. That includes a switched link or directory, as in a ConfigMap's
// volume.
func (n *notifier) take() map[string]bool {
	if n == nil {
		return nil
	}
	n.mu.Lock()
	paths, lost := n.paths, n.lost
	n.paths = map[string]bool{}
	n.lost = false
	n.mu.Unlock()
	if lost || len(paths) == 0 { // the poll then checks all files of each directory whose stamp has changed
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

// mayRest reports whether only a new change can give the next poll any work. That needs a readable directory (root), a finished
// first load (ready), and no changed or deleted file that waits for a later poll.
func (s *Source) mayRest() bool {
	hasWaitingFiles := len(s.waiting) > 0 || len(s.pendingDeletions.paths) > 0
	return s.notifier != nil && s.root != nil && s.ready && !hasWaitingFiles
}

// awaitPoll waits until the next poll is due, and reports false if the context ends first.
func (s *Source) awaitPoll(ctx context.Context) bool {
	if s.mayRest() {
		select {
		case <-ctx.Done():
		case <-s.notifier.changed:
		case <-time.After(time.Until(s.nextFullScan)):
			return true
		}
	}
	return reconcile.Pause(ctx, reconcile.UntilNext(s.pollEvery))
}
