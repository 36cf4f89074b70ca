package holder

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// A gateway saves a little of the election's state (election.Memory) in --state-dir for its next run. For example, the next run
// must know how long a vote of this one may still bind it, and which VIPs have been announced before.

const (
	// saveEvery is how often the election's state is compared with its file.
	saveEvery         = time.Second
	maxStateFileBytes = 64 << 10 // bytes
)

// savedElection is the file's content: the state, with the name of its gateway.
type savedElection struct {
	Name string `json:"name"`
	election.Memory
}

func (c Config) electionStateFile() string { return filepath.Join(c.StateDir, "gateway-election.json") }

// loadElectionState returns what the previous run of this gateway has stored.
func (c Config) loadElectionState(log *slog.Logger) election.Memory {
	var stored savedElection
	text, err := safefile.Read(c.electionStateFile(), maxStateFileBytes)
	if err == nil {
		err = json.Unmarshal(text, &stored)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the saved election state, starting without it", "file", c.electionStateFile(), "error", err)
	}
	if err != nil || stored.Name != c.Name {
		return election.Memory{}
	}
	// This run may promise longer leases than the file says. If it crashed before saving, the next run would wait too briefly
	// for those promises to expire. So remove the file before this run votes.
	if stored.Promise < c.longestLease() {
		if err := os.Remove(c.electionStateFile()); err != nil {
			log.Warn("cannot remove the outdated election state: delete it before you shorten --timing", "error", err)
		}
	}
	return stored.Memory
}

func (c Config) saveElectionState(m election.Memory) error {
	text, err := json.Marshal(savedElection{Name: c.Name, Memory: m})
	if err = errors.Join(err, os.MkdirAll(c.StateDir, 0o700)); err != nil {
		return err
	}
	return atomicfile.Write(c.electionStateFile(), 0o600, text)
}

// keepElectionStateSaved writes the election's state to its file whenever it has changed, until ctx ends.
func (o *Owner) keepElectionStateSaved(ctx context.Context) error {
	var stored election.Memory
	loop := reconcile.New("election state", o.log, func(context.Context) error {
		o.electionLoop.mu.Lock()
		current := o.electionLoop.machine.Memory()
		o.electionLoop.mu.Unlock()
		if reflect.DeepEqual(current, stored) {
			return nil
		}
		if err := o.cfg.saveElectionState(current); err != nil {
			return err
		}
		stored = current
		return nil
	})
	loop.Resync = saveEvery
	loop.MaxRetry = time.Minute
	loop.Failure = "cannot save the election state, will retry"
	loop.FailureLevel = slog.LevelWarn
	return loop.RunNow(ctx)
}
