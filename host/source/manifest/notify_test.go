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
