package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
)

// sortedUpTo is the number of connections up to which the output is sorted by time. A longer result is printed as it is read.
const sortedUpTo = 10_000

// auditOutput prints the connections that `sallyport audit` finds in the gateways' audit logs, while the search runs.
type auditOutput struct {
	w       *bufio.Writer // keeps its first error for Flush
	stderr  io.Writer
	format  string        // text, json or jsonl
	summary audit.Summary // nil: the connections are listed
	count   int           // matching records so far
	printed int           // JSON objects so far
	waiting []auditHit    // held back for sorting
	text    []byte        // scratch
}

// auditHit is a matching record: its time, and its line in the log.
type auditHit struct {
	time time.Time
	line string
}

func newAuditOutput(stdout, stderr io.Writer, format string, summary bool) *auditOutput {
	o := &auditOutput{w: bufio.NewWriterSize(stdout, 64<<10), stderr: stderr, format: format}
	if summary {
		o.summary = audit.Summary{}
	}
	return o
}

// add takes a matching record, and its line in the log.
func (o *auditOutput) add(r *audit.Record, line string) {
	switch o.count++; {
	case o.summary != nil:
		o.summary.Add(r)
	case o.count <= sortedUpTo:
		o.waiting = append(o.waiting, auditHit{r.Time, strings.Clone(line)})
	default:
		o.printWaiting()
		o.print(r, line)
	}
}

func (o *auditOutput) printWaiting() {
	for _, hit := range o.waiting {
		var r audit.Record
		_ = r.Parse(hit.line) // it has been parsed before
		o.print(&r, hit.line)
	}
	o.waiting = nil
}

func (o *auditOutput) print(r *audit.Record, line string) {
	if o.format == "text" {
		o.text = appendConnection(o.text[:0], r)
		_, _ = o.w.Write(o.text)
		return
	}
	o.printJSON(line)
}

// printJSON prints a one-line JSON object. With jsonl it is a line of its own. With json it is an element of the list "found"
// or "summary", with which the result begins.
func (o *auditOutput) printJSON(line string) {
	if o.format == "json" {
		o.beginElement()
		line = strings.TrimSpace(line)
	}
	_, _ = o.w.WriteString(line)
	o.printed++
}

// beginElement writes the JSON that precedes a list element: a comma, or the opening of the result and of its list.
func (o *auditOutput) beginElement() {
	switch {
	case o.printed > 0:
		_, _ = o.w.WriteString(",\n    ")
	case o.summary != nil:
		_, _ = o.w.WriteString("{\n  \"summary\": [\n    ")
	default:
		_, _ = o.w.WriteString("{\n  \"found\": [\n    ")
	}
}

// end prints the connections that were held back for sorting, the summary, and the coverage: which logs the search has read,
// and which gaps they have.
func (o *auditOutput) end(coverage auditCoverage) error {
	slices.SortFunc(o.waiting, func(x, y auditHit) int { return cmp.Or(x.time.Compare(y.time), strings.Compare(x.line, y.line)) })
	o.printWaiting()
	if o.format == "text" {
		printSummary(o.w, o.summary.Rows())
		printCoverage(o.w, coverage, o.count)
		return o.w.Flush()
	}
	for _, row := range o.summary.Rows() {
		line, err := json.Marshal(row)
		if err != nil {
			return err
		}
		o.printJSON(string(line) + "\n")
	}
	if o.format == "jsonl" {
		defer printGaps(o.stderr, coverage)
		return o.w.Flush()
	}
	rest, err := json.MarshalIndent(coverage, "", "  ")
	if err != nil {
		return err
	}
	if o.printed == 0 {
		o.beginElement()
	}
	// Close the list, and continue the same JSON object with the coverage's fields.
	_, _ = o.w.WriteString("\n  ]," + string(rest[len("{"):]) + "\n")
	return o.w.Flush()
}
