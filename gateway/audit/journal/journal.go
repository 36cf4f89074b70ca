// Package journal writes audit records to rotated files or to the standard output, and reads them back. If the disk is
// full or gone, records are lost and counted, and nothing else is affected.
package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
)

// Stdout as Config.Path is the standard output.
const Stdout = "-"

// Config of a journal.
type Config struct {
	// Path is the file that is written. Rotated files lie beside it, with the time appended to the name.
	Path string
	// KeepBytes is how many bytes all files have together, at most.
	KeepBytes int64
	// KeepFor is how long a file is kept after its last record; 0: until there is no room.
	KeepFor time.Duration
	// Gateway is the name of the gateway that writes.
	Gateway string
	// CheckpointDir is the directory of the checkpoint if Path is Stdout. Otherwise the checkpoint lies beside Path. It is a
	// small file that says up to when the log was complete. From it the next run learns whether a crash has lost records.
	CheckpointDir string
}

// MinKeep is the smallest valid Config.KeepBytes.
const MinKeep = 1 << 20

// Validate returns all errors of the configuration.
func (c Config) Validate() error {
	var errs []error
	if c.Path != Stdout && !filepath.IsAbs(c.Path) {
		errs = append(errs, fmt.Errorf("%s: give an absolute path, or - for the standard output", c.Path))
	}
	if c.KeepBytes < MinKeep {
		errs = append(errs, fmt.Errorf("keep %d bytes: give 1MiB or more", c.KeepBytes))
	}
	if c.KeepFor < 0 {
		errs = append(errs, fmt.Errorf("keep for %v: give a time of zero or more", c.KeepFor))
	}
	return errors.Join(errs...)
}

const (
	// filesPerKeep sets the size at which a file is rotated: Config.KeepBytes / filesPerKeep.
	filesPerKeep = 8
	// flushBytes is the size of the buffer at which Add flushes it.
	flushBytes = 64 << 10
)

// Journal writes the audit log. Only State is safe for concurrent use.
//
// Written records survive a crash of the program, and those in rotated files a crash of the host too. The current file
// is left to the kernel's writeback, which takes half a minute or so. Syncing it would stall all others that share the
// disk, such as the etcd of a control plane.
type Journal struct {
	// Preface returns the records to write at the start of each run, each file and each day, such as who holds each VIP. With
	// them, each of those parts can be read alone. It may be nil.
	Preface func(now time.Time) []audit.Record

	cfg          Config
	checkpoint   checkpoint
	crashed      bool      // the last run has lost records, which no LostEvent reports yet
	began        time.Time // see Begin
	lines        uint64    // written in this run
	prefaceDue   bool
	numberDue    bool // the next line gets its number, audit.Record.Line
	listingDue   bool // see TakeListingDue
	starts, ends int  // the start and end records in the current file
	file         *os.File
	size         int64
	day          string // the day of the file's records
	buf          []byte
	n            int    // lines in buf
	unreported   uint64 // lost lines that no LostEvent reports yet

	mu    sync.Mutex
	state State
}

// State of a journal.
type State struct {
	Lines uint64 // written
	Lost  uint64 // lines that could not be written
	Error string // why the last write failed, "" when it did not
	// BusySince is when the write in progress began; zero if there is none.
	BusySince time.Time
}

// New returns a Journal. It opens no file yet.
func New(cfg Config) *Journal {
	if cfg.Path == Stdout {
		return &Journal{cfg: cfg, checkpoint: checkpointOf(filepath.Join(cfg.CheckpointDir, "stdout"))}
	}
	return &Journal{cfg: cfg, checkpoint: checkpointOf(cfg.Path)}
}

// Path returns Config.Path.
func (j *Journal) Path() string { return j.cfg.Path }

// State returns the current state.
func (j *Journal) State() State {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state
}

// Add buffers a record, and flushes the buffer when it is full.
func (j *Journal) Add(r *audit.Record, now time.Time) {
	j.buf = r.Append(j.buf)
	j.n++
	if r.Event == audit.StartEvent {
		j.starts++
	} else {
		j.ends++
	}
	if len(j.buf) >= flushBytes {
		j.Flush(now)
	}
}

// TakeListingDue reports whether a file or a day has begun since the last call. The caller then adds the start records of the
// open connections again, because the files that have them may be deleted.
func (j *Journal) TakeListingDue() bool {
	due := j.listingDue
	j.listingDue = false
	return due
}

// Flush writes the buffered records; those that cannot be written are lost. Once a day it removes the files that are
// too old, even if there is nothing to write.
func (j *Journal) Flush(now time.Time) {
	j.setBusySince(now)
	defer j.setBusySince(time.Time{})
	if j.file != nil && !j.intact() {
		j.Close()
		j.prefaceDue = true
		j.listingDue = true
	}
	// Return early if there is nothing to do: no record, loss or preface waits, and no daily rotation is due. None is due if the
	// file is already today's, or if there is no file yet.
	needsNoRotation := func() bool { return j.day == day(now) || (j.day == "" && !j.exists()) }
	if j.complete() && !j.prefaceDue && needsNoRotation() {
		return
	}
	// These count the lines written: the journal's own records, and those from buf.
	var ownLines, bufLines int
	err := j.prepare(int64(len(j.buf)), now)
	if err == nil {
		ownLines, err = j.writeLossAndPreface(now)
	}
	if err == nil {
		bufLines, err = j.write(j.buf)
	}
	if err != nil {
		j.Close()
		j.prefaceDue = true // the lost lines may include a record of who holds a VIP, which the preface repeats
	}
	lost := uint64(j.n - bufLines)
	j.unreported += lost
	j.buf, j.n = j.buf[:0], 0
	j.mu.Lock()
	defer j.mu.Unlock()
	j.state.Lines, j.state.Lost, j.state.Error = j.state.Lines+uint64(ownLines+bufLines), j.state.Lost+lost, ""
	if err != nil {
		j.state.Error = err.Error()
	}
}

func (j *Journal) setBusySince(since time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.state.BusySince = since
}

// writeLossAndPreface writes the journal's own records: a LostEvent for unreported losses, and then the preface if it is due. A
// search treats the line before a LostEvent as the beginning of the gap, so the LostEvent comes first.
func (j *Journal) writeLossAndPreface(now time.Time) (lines int, err error) {
	j.numberDue = j.numberDue || j.prefaceDue
	unreported := j.unreported > 0
	if j.crashed || unreported {
		r := audit.Record{
			Time: now, Event: audit.LostEvent, Gateway: j.cfg.Gateway, Lost: &j.unreported, Cause: "they could not be written",
		}
		if j.crashed {
			r.Lost, r.Cause = nil, "the gateway ended before it had written them"
		}
		if lines, err = j.write(r.Append(nil)); err != nil {
			return 0, err
		}
		j.crashed, j.unreported = false, 0
		j.listingDue = j.listingDue || unreported // the lost lines may include start records
	}
	var preface []byte
	if j.prefaceDue && j.Preface != nil {
		for _, r := range j.Preface(now) {
			preface = r.Append(preface)
		}
	}
	j.prefaceDue = false
	n, err := j.write(preface)
	return lines + n, err
}

// write returns how many complete lines it wrote.
func (j *Journal) write(b []byte) (lines int, err error) {
	if len(b) == 0 {
		return 0, nil
	}
	if j.numberDue {
		end := bytes.IndexByte(b, '\n') + 1
		b = append(audit.Numbered(bytes.Clone(b[:end]), j.began, j.lines+1), b[end:]...)
	}
	defer func() {
		j.lines += uint64(lines)
		j.numberDue = j.numberDue && lines == 0
	}()
	if j.cfg.Path == Stdout {
		n, err := os.Stdout.Write(b)
		return bytes.Count(b[:n], []byte("\n")), err
	}
	n, err := j.file.Write(b)
	whole := bytes.LastIndexByte(b[:n], '\n') + 1
	if j.size += int64(whole); err != nil {
		// Half a line would spoil the next one.
		err = errors.Join(fmt.Errorf("write audit records: %w", err), j.file.Truncate(j.size))
	}
	return bytes.Count(b[:whole], []byte("\n")), err
}

// prepare makes sure that a file is open, is today's, and has room for more bytes.
func (j *Journal) prepare(more int64, now time.Time) error {
	if j.cfg.Path == Stdout {
		if j.day != day(now) {
			j.day = day(now)
			j.prefaceDue = true
			j.listingDue = true
		}
		return nil
	}
	if j.file == nil {
		if err := j.open(now); err != nil {
			return err
		}
	}
	today := day(now)
	var err error
	if j.size > 0 && (j.size+more > j.cfg.KeepBytes/filesPerKeep || j.day != today) {
		// If the listing has taken most of a full file, another one would only push out the records of ended connections.
		j.listingDue = j.listingDue || j.day != today || j.starts <= 2*j.ends
		j.starts, j.ends = 0, 0
		err = j.rotate(now)
	} else if j.day != today {
		err = prune(j.cfg, now)
	}
	if err != nil {
		return err
	}
	j.prefaceDue, j.day = j.prefaceDue || j.size == 0, today
	return nil
}

func day(t time.Time) string { return t.UTC().Format(time.DateOnly) }

func (j *Journal) exists() bool {
	if j.cfg.Path == Stdout {
		return false
	}
	_, err := os.Stat(j.cfg.Path)
	return err == nil
}

// intact reports whether nobody has moved, removed or truncated the open file.
func (j *Journal) intact() bool {
	here, err := j.file.Stat()
	there, err2 := os.Stat(j.cfg.Path)
	bothExist := err == nil && err2 == nil
	return bothExist && os.SameFile(here, there) && there.Size() >= j.size
}

func (j *Journal) open(now time.Time) error {
	if err := os.MkdirAll(filepath.Dir(j.cfg.Path), 0o700); err != nil {
		return fmt.Errorf("create the directory of the audit log: %w", err)
	}
	f, err := os.OpenFile(j.cfg.Path, os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("open the audit log: %w", err)
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = errors.New("not a regular file")
	}
	if err == nil && info.Mode().Perm() != 0o600 {
		err = f.Chmod(0o600)
	}
	if err != nil {
		_ = f.Close()
		return fmt.Errorf("open the audit log %s: %w", j.cfg.Path, err)
	}
	j.file, j.size, j.day = f, info.Size(), day(info.ModTime())
	if err := j.endLastLine(); err != nil {
		return err
	}
	return prune(j.cfg, now)
}

// endLastLine terminates a line that a crash of the host cut short.
func (j *Journal) endLastLine() error {
	if j.size == 0 {
		return nil
	}
	last := []byte{0}
	if _, err := j.file.ReadAt(last, j.size-1); err != nil {
		return fmt.Errorf("read the end of the audit log: %w", err)
	}
	if last[0] == '\n' {
		return nil
	}
	j.size++
	if _, err := j.file.WriteString("\n"); err != nil {
		return fmt.Errorf("end the last line of the audit log: %w", err)
	}
	return nil
}

func (j *Journal) rotate(now time.Time) error {
	if err := j.file.Sync(); err != nil {
		return fmt.Errorf("sync the audit log to disk: %w", err)
	}
	j.Close()
	if err := os.Rename(j.cfg.Path, j.cfg.Path+"."+now.UTC().Format(suffixLayout)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("rotate the audit log: %w", err)
	}
	return j.open(now)
}

// Close closes the file. The next write opens it again.
func (j *Journal) Close() {
	if j.file != nil {
		_ = j.file.Close()
		j.file = nil
	}
}
