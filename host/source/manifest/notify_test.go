package manifest

import (
	"context"
	"log/slog"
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
