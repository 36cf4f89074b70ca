package journal

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"
	"unsafe"

	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/internal/safefile"
)

// FileStats summarizes one file that was read.
type FileStats struct {
	Host    string    `json:"host,omitempty"` // "": the host that asks
	File    string    `json:"file"`
	Gateway string    `json:"gateway"` // the writer, according to the first record
	From    time.Time `json:"from,omitzero"`
	To      time.Time `json:"to,omitzero"`
	Lines   int       `json:"lines"`
	// Damaged counts the lines that are not valid records.
	Damaged int `json:"damaged"`
}

// Reading collects what ReadJournal learns about the journals (audit logs) themselves: which files were read, and which times
// they cover. The connections are not in it: they go to the caller's function.
type Reading struct {
	History   audit.History `json:"history"`
	FileStats []FileStats   `json:"looked"`
}

// ReadJournal reads a journal: the file at path, and the rotated files beside it. It calls each for every start and end record,
// with its line. The line and the record's strings are valid only during that call. ReadJournal reads all files that it can, and
// the error names the others.
func (g *Reading) ReadJournal(path string, each func(*audit.Record, string)) error {
	// The checkpoint file says up to when the journal is complete. Read it first: the files only grow, so they then have at
	// least the records that it promises.
	progress, _ := checkpointOf(path).read()
	// Open the current file before listing the rotated ones. If it is rotated in between, it is then seen twice, and not missed.
	// The current file may be a pipe, such as a shell makes for <(COMMAND).
	current, err := os.Open(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the audit log: %w", err)
	}
	names, listErr := rotatedFiles(path)
	if current == nil && len(names) == 0 {
		return errors.Join(fmt.Errorf("read the audit log: %w", err), listErr)
	}
	s := scanner{history: &g.History, each: each}
	errs := []error{listErr}
	read := func(f *os.File, name string) {
		defer f.Close()
		stats, err := s.scan(f)
		stats.File = name
		if err != nil {
			errs = append(errs, fmt.Errorf("read %s: %w", name, err))
		}
		g.FileStats = append(g.FileStats, stats)
	}
	for _, name := range names {
		f, err := safefile.Open(name)
		switch {
		case errors.Is(err, fs.ErrNotExist): // pruned meanwhile
		case err != nil:
			errs = append(errs, fmt.Errorf("read an audit log: %w", err))
		case current != nil && sameFile(f, current): // it was rotated after it was opened, and is read below
			_ = f.Close()
		default:
			read(f, name)
		}
	}
	if current != nil {
		read(current, path)
	}
	g.History.EndLog(s.gateway, progress)
	return errors.Join(errs...)
}

func sameFile(a, b *os.File) bool {
	x, err := a.Stat()
	y, err2 := b.Stat()
	return err == nil && err2 == nil && os.SameFile(x, y)
}

// maxLineBytes is the length above which a line counts as damaged.
const maxLineBytes = 64 << 10

// scanner reads the files of one journal, the oldest first.
type scanner struct {
	history *audit.History
	each    func(*audit.Record, string)
	gateway string // of the last record
	damaged bool   // a damaged record has followed the last valid one
}

func (s *scanner) scan(f io.Reader) (l FileStats, _ error) {
	lines := bufio.NewReaderSize(f, maxLineBytes)
	var r audit.Record
	for {
		text, err := lines.ReadSlice('\n')
		if err != nil && len(text) > 0 { // if the line is too long, is being written, or was cut short by a crash
			l.Damaged++
			s.damaged = s.damaged || isDamagedRecord(text)
		}
		for errors.Is(err, bufio.ErrBufferFull) {
			text = nil
			_, err = lines.ReadSlice('\n')
		}
		switch {
		case errors.Is(err, io.EOF):
			return l, nil
		case err != nil:
			return l, err
		case len(text) <= 1:
			continue
		}
		l.Lines++
		line := unsafe.String(&text[0], len(text)) // a copy of each line would cost a third of the CPU time
		if r.Parse(line) != nil {
			l.Damaged++
			s.damaged = s.damaged || isDamagedRecord(text)
			continue
		}
		if l.From.IsZero() {
			l.From, l.Gateway = r.Time, strings.Clone(r.Gateway)
		}
		if r.Time.After(l.To) { // a start record is written long after its time
			l.To = r.Time
		}
		s.add(&r, line)
	}
}

// isDamagedRecord reports whether an invalid line was once a record. It may instead be a line of the gateway's ordinary log,
// which a log collector has mixed in. The line counts as a record if it has the JSON that joins a record's time to its event.
// Any line with a NUL byte counts too.
func isDamagedRecord(text []byte) bool {
	return bytes.Contains(text, []byte(`Z","event":`)) || bytes.IndexByte(text, 0) >= 0
}

func (s *scanner) add(r *audit.Record, line string) {
	if s.gateway != r.Gateway {
		s.gateway = strings.Clone(r.Gateway)
	}
	r.Gateway = s.gateway // the History keeps this string, so it must not point into the read buffer
	// A damaged record is a gap in the log. Report it with a LostEvent, unless this record is one.
	if s.damaged && r.Event != audit.LostEvent {
		s.history.Add(&audit.Record{Time: r.Time, Event: audit.LostEvent, Gateway: r.Gateway, Cause: "a line of the log is damaged"})
	}
	s.damaged = false
	s.history.Add(r)
	if r.Event == audit.StartEvent || r.Event == audit.EndEvent {
		s.each(r, line)
	}
}
