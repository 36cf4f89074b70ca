package partners

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// A failing partner cannot become known again, so the ledger is saved in the state directory.

const (
	// saveEvery limits the writes while no verdict changes.
	saveEvery    = time.Minute
	maxFileBytes = 64 << 20
)

// savedHistory is what a restart keeps of a destination.
type savedHistory struct {
	Route  uint16                       `json:"route"` // a hash of the route's name
	Source netip.Addr                   `json:"source"`
	Name   string                       `json:"name"`
	Ports  string                       `json:"ports"`
	Known  map[netip.AddrPort]time.Time `json:"known"`
	// Failing is the target of a failure, and Tried the time of the last attempt.
	Failing netip.AddrPort `json:"failing,omitzero"`
	Tried   time.Time      `json:"tried,omitzero"`
}

// ledgerFile is the file that has a ledger.
type ledgerFile struct {
	path      string
	written   []byte
	writtenAt time.Time
}

// save writes the ledger, unless the file already has the same.
func (f *ledgerFile) save(l *ledger, now time.Time) error {
	var records [][]byte
	for d, h := range l.histories {
		saved := savedHistory{Route: d.route, Source: d.source, Name: d.name, Ports: d.ports, Known: h.known}
		if h.failing {
			saved.Failing = h.lastTried
			saved.Tried = h.last
		}
		record, err := json.Marshal(saved)
		if err != nil {
			return err
		}
		records = append(records, record)
	}
	slices.SortFunc(records, bytes.Compare)
	text := fmt.Appendf(nil, "[%s]\n", bytes.Join(records, []byte(",\n")))
	f.writtenAt = now
	if bytes.Equal(text, f.written) || (len(records) == 0 && f.written == nil) {
		return nil
	}
	if err := atomicfile.Write(f.path, 0o600, text); err != nil {
		return err
	}
	f.written = text
	return nil
}

// restore adds the file's histories to the ledger. A missing file is no error.
func (f *ledgerFile) restore(l *ledger) error {
	text, err := safefile.Read(f.path, maxFileBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	f.written = text
	var all []savedHistory
	if err := json.Unmarshal(text, &all); err != nil {
		return fmt.Errorf("read %s: %w", f.path, err)
	}
	for _, saved := range all {
		h := &history{known: map[netip.AddrPort]time.Time{}}
		for to, at := range saved.Known {
			h.recordKnown(to, at)
		}
		if saved.Failing.IsValid() {
			h.resume(saved.Failing, saved.Tried)
		}
		l.histories[destination{saved.Route, saved.Source, saved.Name, saved.Ports}] = h
	}
	return nil
}
