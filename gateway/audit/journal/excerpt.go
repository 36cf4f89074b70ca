package journal

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/sallyport/sallyport/gateway/audit"
)

// An excerpt is one host's search result, in the form in which it is sent to the host that asked. It has the lines of the
// matching connections. Its last line is a Reading, which says what the searched audit logs cover, and also proves that nothing
// was cut off. readingPrefix is how that line begins.
const readingPrefix = `{"history":`

// WriteExcerpt searches the journals (audit logs) at the paths, and writes the excerpt. A journal that does not exist counts as
// empty, as on most nodes.
func WriteExcerpt(to io.Writer, q audit.Question, paths []string) error {
	w := bufio.NewWriterSize(to, maxLineBytes)
	// The search is Partial, because the host that asked combines the result with those of other hosts.
	search := audit.Search{Question: q, Partial: true, Found: func(_ *audit.Record, line string) {
		_, _ = w.WriteString(line) // Flush reports the error
	}}
	var reading Reading
	var errs []error
	for _, path := range paths {
		if err := reading.ReadJournal(path, search.Add); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	search.Finish()
	return errors.Join(append(errs, json.NewEncoder(w).Encode(reading), w.Flush())...)
}

// ReadExcerpt calls each for every connection of an excerpt, with its line, and returns the excerpt's Reading.
func ReadExcerpt(from io.Reader, each func(*audit.Record, string)) (reading Reading, err error) {
	lines := bufio.NewReaderSize(from, maxLineBytes)
	var r audit.Record
	for {
		line, err := lines.ReadString('\n')
		switch {
		case err != nil:
			return Reading{}, fmt.Errorf("the answer is cut off: %w", err)
		case strings.HasPrefix(line, readingPrefix):
			err = json.Unmarshal([]byte(line), &reading)
			return reading, err
		case strings.HasPrefix(line, "{"): // skip other lines, which a login script on that host may print
			if err := r.Parse(line); err != nil {
				return Reading{}, err
			}
			each(&r, line)
		}
	}
}
