package journal

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/internal/safefile"
)

// A checkpoint is the path of a one-line file beside the journal (the audit log), such as
//
//	2026-03-01T12:00:00.000Z running 2026-02-27T08:00:00.000Z 00000000000000004711
//
// The line says up to when the journal was complete, whether its writer has stopped, when that run began, and how many lines it
// had written. The gateway's next run learns from it whether this one has crashed. A search of the log learns from it whether a
// log without new lines is still current, or has lost its end. The file is overwritten in place, so it needs no room on a
// full disk.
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

// read returns a zero Progress if the checkpoint is missing or damaged. A missing one counts as a clean end, because the journal
// has then had no run.
func (c checkpoint) read() (p audit.Progress, cleanEnd bool) {
	f, err := safefile.Open(string(c))
	if err != nil {
		return p, errors.Is(err, fs.ErrNotExist)
	}
	defer f.Close()
	var complete, state, began string
	line := bufio.NewReader(io.LimitReader(f, 128))
	_, _ = fmt.Fscanf(line, "%s %s %s %d", &complete, &state, &began, &p.Lines) // a missing field stays zero
	p.Complete, _ = time.Parse(checkpointLayout, complete)
	p.Run, _ = time.Parse(checkpointLayout, began)
	return p, state == stopped
}

// write reports no error: an old checkpoint only makes a search more cautious. flags are further flags for open(2).
func (c checkpoint) write(p audit.Progress, state string, flags int) {
	_ = os.MkdirAll(filepath.Dir(string(c)), 0o700)
	if f, err := os.OpenFile(string(c), os.O_CREATE|os.O_RDWR|flags, 0o600); err == nil {
		complete, began := p.Complete.UTC().Format(checkpointLayout), p.Run.UTC().Format(checkpointLayout)
		_, _ = f.WriteAt(fmt.Appendf(nil, "%s %s %s %020d\n", complete, state, began, p.Lines), 0)
		_ = f.Close()
	}
}

// Begin starts a run of the journal's writer. If the last run did not end with everything written, the journal's next line
// reports a loss.
func (j *Journal) Begin(now time.Time) {
	j.setBusySince(now) // lets the status report a disk that hangs
	defer j.setBusySince(time.Time{})
	j.began = now
	j.prefaceDue = true // each run begins with the records of Journal.Preface
	if _, cleanEnd := j.checkpoint.read(); !cleanEnd {
		j.crashed = true
		return
	}
	// If the write fails, the file is empty, which counts as a crash too.
	j.checkpoint.write(j.progress(now), running, os.O_TRUNC|os.O_SYNC)
}

// Checkpoint writes to the checkpoint that the journal has all records up to now. It does nothing while records are buffered, or
// while records were lost and the journal has no line about that yet.
func (j *Journal) Checkpoint(now time.Time) {
	if j.complete() {
		j.setBusySince(now)
		defer j.setBusySince(time.Time{})
		j.checkpoint.write(j.progress(now), running, 0)
	}
}

func (j *Journal) progress(now time.Time) audit.Progress {
	return audit.Progress{Complete: now, Run: j.began, Lines: j.lines}
}

func (j *Journal) complete() bool { return len(j.buf) == 0 && j.unreported == 0 && !j.crashed }

// End flushes the buffer, syncs the file and closes it. If nothing is missing, it marks the checkpoint as stopped.
func (j *Journal) End(now time.Time) {
	j.Flush(now)
	if (j.file == nil || j.file.Sync() == nil) && j.complete() {
		j.checkpoint.write(j.progress(now), stopped, os.O_SYNC)
	}
	j.Close()
}
