package recorder

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
)

// hung is a log that nobody can open before it is let go, or 45 s are over: whoever has a lease is asked first.
func hung(t *testing.T) (path string, letGo func()) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "c.jsonl")
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path, func() { _ = f.Close() }
}

func TestADiskThatHangsIsNamedAndHoldsUpNothing(t *testing.T) {
	path, letGo := hung(t)
	defer letGo()
	a := New(Config{Config: journal.Config{Path: path, KeepBytes: journal.MinKeep, Gateway: "n1"}}, 51, nil, slog.New(slog.DiscardHandler))
	begun := time.Now().Add(-time.Minute)
	a.journals[0].Add(&audit.Record{Time: begun, Event: audit.HolderEvent, Gateway: "n1"}, begun)
	written := make(chan struct{})
	go func() {
		defer close(written)
		a.journals[0].Flush(begun)
	}()
	for len(a.Problems()) == 0 {
		select {
		case <-written:
			t.Fatal("the disk does not hang")
		case <-time.After(time.Millisecond):
		}
	}
	if said := a.Problems()[0].String(); !strings.Contains(said, path) || !strings.Contains(said, "a write has been blocked for 1m") {
		t.Errorf("it says %s", said)
	}
	letGo()
	await.From(t, written)
	if p, s := a.Problems(), a.Describe(); len(p) > 0 || s.Lines != 1 {
		t.Errorf("once it goes on there are %v, and %+v", p, s)
	}
}

// A gateway that stops waits for a moment only.
func TestAGatewayStopsBesideADiskThatHangs(t *testing.T) {
	path, letGo := hung(t)
	defer letGo()
	a := New(Config{Config: journal.Config{Path: path, KeepBytes: journal.MinKeep, Gateway: "n1"}}, 51, nil, slog.New(slog.DiscardHandler))
	a.journals[0].Add(&audit.Record{Time: time.Now(), Event: audit.HolderEvent, Gateway: "n1"}, time.Now())
	ctx, stop := context.WithCancel(t.Context())
	stop()
	a.Run(ctx)
	if a.journals[0].State().BusySince.IsZero() {
		t.Error("the disk does not hang")
	}
}
