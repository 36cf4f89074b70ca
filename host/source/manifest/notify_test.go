package manifest

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestAQuietSourceRestsUntilADirectoryChanges(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "below", "route.yaml"), routeYAML)
	s := New(dir, slog.New(slog.DiscardHandler))
	s.pollEvery = time.Millisecond
	if s.notifier = newNotifier(); s.notifier == nil {
		t.Skip("the host has no inotify instance left")
	}
	go s.notifier.run(t.Context())
	await.True(t, "the directory is read", func() bool {
		s.poll(time.Now())
		return s.ready
	})
	s.nextFullScan = time.Now().Add(time.Hour)
	pollsWithin := func(d time.Duration) bool {
		ctx, cancel := context.WithTimeout(t.Context(), d)
		defer cancel()
		return s.awaitPoll(ctx)
	}
	if pollsWithin(50 * time.Millisecond) {
		t.Error("a poll is due without a change")
	}
	write(t, filepath.Join(dir, "below", "pod.yaml"), podYAML("web", "10.244.1.10"))
	if !pollsWithin(patient) {
		t.Error("a new file in a subdirectory makes no poll due")
	}
}

func TestNotificationsNarrowAPollUnlessALinkIsSwitched(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "pod.yaml"), filepath.Join(dir, "..data")
	write(t, file, "")
	must(t, os.Symlink(".", link))
	n := &notifier{paths: map[string]bool{}}
	if n.note(file, false); !n.take()[file] {
		t.Error("a changed file is not listed")
	}
	n.note(file, false)
	if n.note(link, false); n.take() != nil {
		t.Error("a switched link may change every file, and the poll is narrowed")
	}
	n.note(file, false)
	if n.note("", true); n.take() != nil {
		t.Error("notifications were lost, and the poll is narrowed")
	}
}

func TestASwitchedRootIsNoticedAndItsOldWatchRemoved(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, "current")
	for _, release := range []string{"1", "2"} {
		write(t, filepath.Join(parent, "releases", release, "pod.yaml"), podYAML("v"+release, "10.244.1.10"))
	}
	must(t, os.Symlink("releases/1", dir))
	must(t, os.Symlink("releases/2", dir+".next"))
	s := New(dir, slog.New(slog.DiscardHandler))
	if s.notifier = newNotifier(); s.notifier == nil {
		t.Skip("the host has no inotify instance left")
	}
	go s.notifier.run(t.Context())
	s.poll(time.Now())
	must(t, os.Rename(dir+".next", dir))
	await.From(t, s.notifier.changed)
	s.poll(time.Now())
	await.True(t, "the new release is watched", func() bool {
		paths := s.notifier.take() // nil while it has the switch itself
		write(t, filepath.Join(parent, "releases", "1", "old.yaml"), "")
		write(t, filepath.Join(parent, "releases", "2", "new.yaml"), "")
		if paths[filepath.Join(dir, "old.yaml")] {
			t.Error("the old release is still watched")
		}
		return paths[filepath.Join(dir, "new.yaml")]
	})
}
