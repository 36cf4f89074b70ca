package journal

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"github.com/sallyport/sallyport/audit"
	"github.com/sallyport/sallyport/internal/plainfile"
)

// Looked summarizes one file that was read.
type Looked struct {
	File    string    `json:"file"`
	Gateway string    `json:"gateway"` // the writer, according to the first record
	From    time.Time `json:"from,omitzero"`
	To      time.Time `json:"to,omitzero"`
	Lines   int       `json:"lines"`
	// Damaged counts the lines that are not valid records.
	Damaged int `json:"damaged"`
}

// Look feeds a journal to the search: the file at path, and the rotated files beside it. It reads all that it can, and
// the error names the rest.
func Look(s *audit.Search, path string) ([]Looked, error) {
	// Open the current file first: if it is rotated meanwhile, it is also listed among the others, and is not missed.
	// It may be a pipe, such as a shell makes for <(COMMAND).
	current, err := os.Open(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the audit log: %w", err)
	}
	names, listErr := rotatedFiles(path)
	if current == nil && len(names) == 0 {
		return nil, errors.Join(fmt.Errorf("read the audit log: %w", err), listErr)
	}
	var all []Looked
	errs := []error{listErr}
	read := func(f *os.File, name string) {
		defer f.Close()
		looked, err := scan(s, f)
		looked.File = name
		if err != nil {
			errs = append(errs, fmt.Errorf("read %s: %w", name, err))
		}
		all = append(all, looked)
	}
	for _, name := range names {
		f, err := plainfile.Open(name)
		switch {
		case errors.Is(err, fs.ErrNotExist): // pruned meanwhile
		case err != nil:
			errs = append(errs, fmt.Errorf("read an audit log: %w", err))
		case current != nil && sameFile(f, current):
			_ = f.Close()
		default:
			read(f, name)
		}
	}
	if current != nil {
		read(current, path)
	}
	return all, errors.Join(errs...)
}

func sameFile(a, b *os.File) bool {
	x, err := a.Stat()
	y, err2 := b.Stat()
	return err == nil && err2 == nil && os.SameFile(x, y)
}

// maxLineBytes is the length above which a line counts as damaged.
const maxLineBytes = 64 << 10

func scan(s *audit.Search, f io.Reader) (Looked, error) {
	var l Looked
	r := bufio.NewReaderSize(f, maxLineBytes)
	var last []byte
	for {
		line, err := r.ReadSlice('\n')
		if errors.Is(err, io.EOF) && len(line) > 0 { // the line is being written, or a crash cut it short
			l.Damaged++
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			l.Damaged++
			for errors.Is(err, bufio.ErrBufferFull) {
				_, err = r.ReadSlice('\n')
			}
			if err == nil {
				continue
			}
		}
		if err != nil {
			if errors.Is(err, io.EOF) {
				break
			}
			return l, err
		}
		if len(line) == 1 {
			continue
		}
		l.Lines++
		last = append(last[:0], line...)
		if !l.From.IsZero() && !s.Concerns(line) {
			continue
		}
		record, err := audit.Parse(line)
		if err != nil {
			l.Damaged++
			continue
		}
		if l.From.IsZero() {
			l.From, l.To, l.Gateway = record.Time, record.Time, record.Gateway
		}
		s.Add(record)
	}
	if record, err := audit.Parse(last); err == nil {
		l.To = record.Time
	}
	return l, nil
}
