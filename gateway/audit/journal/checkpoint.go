package journal

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/sallyport/sallyport/internal/safefile"
)

// A checkpoint is the path of a one-line file beside the journal (the audit log), such as
//
//	2026-03-01T12:00:00.000Z running
//
// The line says up to when the journal was complete, and whether its writer has stopped. The gateway's next run learns from it
// whether this one has crashed. A search of the log learns from it that a log without new lines is still current. The file is
// overwritten in place, so it needs no room on a full disk.
type checkpoint string

const (
	running = "running"
	stopped = "stopped" // has the same length as running, so it overwrites it fully

	checkpointLayout = "2006-01-02T15:04:05.000Z"
)

// checkpointOf returns the checkpoint of the journal at path. It is a dot file, so that no glob for the logs matches it.
func checkpointOf(path string) checkpoint {
	return checkpoint(filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".checkpoint"))
}

// read returns a zero time if the checkpoint is missing or damaged. A missing one counts as a clean end, because the journal has
// then had no run.
func (c checkpoint) read() (complete time.Time, cleanEnd bool) {
	f, err := safefile.Open(string(c))
	if err != nil {
		return time.Time{}, errors.Is(err, fs.ErrNotExist)
	}
	defer f.Close()
	text := make([]byte, len(checkpointLayout+" "+running))
	n, _ := f.Read(text) // a short or failed read counts as a damaged checkpoint below
	at, state, _ := strings.Cut(string(text[:n]), " ")
	complete, _ = time.Parse(checkpointLayout, at)
	return complete, state == stopped
}

// write reports no error: an old checkpoint only makes a search more cautious. flags are further flags for open(2).
func (c checkpoint) write(now time.Time, state string, flags int) {
	_ = os.MkdirAll(filepath.Dir(string(c)), 0o700)
	if f, err := os.OpenFile(string(c), os.O_CREATE|os.O_RDWR|flags, 0o600); err == nil {
		_, _ = f.WriteAt([]byte(now.UTC().Format(checkpointLayout)+" "+state+"\n"), 0)
		_ = f.Close()
	}
}

// Begin starts a run of the journal's writer. If the last run did not end with everything written, the journal's next line
// reports a loss.
func (j *Journal) Begin(now time.Time) {
	j.setBusySince(now) // lets the status report a disk that hangs
	defer j.setBusySince(time.Time{})
	j.prefaceDue = true // each run begins with the records of Journal.Preface
	if _, cleanEnd := j.checkpoint.read(); !cleanEnd {
		j.crashed = true
		return
	}
	// If the write fails, the file is empty, which counts as a crash too.
	j.checkpoint.write(now, running, os.O_TRUNC|os.O_SYNC)
}

// Checkpoint writes to the checkpoint that the journal has all records up to now. It does nothing while records are buffered, or
// while records were lost and the journal has no line about that yet.
func (j *Journal) Checkpoint(now time.Time) {
	if j.complete() {
		j.setBusySince(now)
		defer j.setBusySince(time.Time{})
		j.checkpoint.write(now, running, 0)
	}
}

func (j *Journal) complete() bool { return len(j.buf) == 0 && j.unreported == 0 && !j.crashed }

// End flushes the buffer, syncs the file and closes it. If nothing is missing, it marks the checkpoint as stopped.
func (j *Journal) End(now time.Time) {
	j.Flush(now)
	if (j.file == nil || j.file.Sync() == nil) && j.complete() {
		j.checkpoint.write(now, stopped, os.O_SYNC)
	}
	j.Close()
}
