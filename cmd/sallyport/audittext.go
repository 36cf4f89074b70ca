package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/gateway/audit"
	"github.com/sallyport/sallyport/gateway/audit/journal"
	"github.com/sallyport/sallyport/internal/escape"
)

// This file formats the text output of "sallyport audit": the connections, their summary, and which logs were read.

// auditColumns is the width of the text.
const auditColumns = 120

// appendConnection appends the lines of a connection. It avoids package fmt, because a month has millions of them.
func appendConnection(b []byte, r *audit.Record) []byte {
	start := len(b)
	if r.Pod.Name == "" {
		b = append(b, "unknown pod"...)
	} else {
		b = appendEscaped(appendEscaped(appendEscaped(b, "", r.Pod.Namespace), "/", r.Pod.Name), " on ", cmp.Or(r.Pod.Node, "-"))
	}
	b = endLine(appendEscaped(b, ", route ", cmp.Or(r.Route, "-")), start)

	start = len(b)
	b = appendSocket(appendEscaped(b, "  ", r.Protocol), " ", r.Source, r.SourcePort)
	b = appendSocket(b, " as ", r.VIP, r.Port)
	if r.Callback { // the partner has opened the connection
		b = append(appendSocket(b, " from ", r.Destination, r.DestinationPort), " (caller)"...)
	} else {
		b = appendSocket(b, " to ", r.Destination, r.DestinationPort)
	}
	b = endLine(b, start)

	start = len(b)
	if r.Start.IsZero() {
		b = append(b, "  unknown start"...)
	} else {
		b = audit.AppendTime(append(b, "  "...), r.Start)
	}
	if r.Event == audit.StartEvent {
		b = append(b, ", no end on record"...)
	} else {
		b = appendEscaped(audit.AppendTime(append(b, " to "...), r.Time), ", ", cmp.Or(string(r.Reason), "-"))
	}
	return endLine(appendEscaped(b, ", recorded by ", r.Gateway), start)
}

// appendEscaped appends the trusted text as it is, and then the untrusted text, escaped as safePrintf does.
func appendEscaped(b []byte, trusted, untrustedText string) []byte {
	n := 0
	// Skip printable ASCII. A byte below ' ' wraps around, and so fails the test too.
	for n < len(untrustedText) && untrustedText[n]-' ' <= '~'-' ' {
		n++
	}
	if n < len(untrustedText) || n > maxPrintedBytes {
		untrustedText = escape.Brief(untrustedText, maxPrintedBytes)
	}
	return append(append(b, trusted...), untrustedText...)
}

func appendSocket(b []byte, before string, addr netip.Addr, port uint16) []byte {
	if b, addr = append(b, before...), addr.WithZone(""); port == 0 {
		return addr.AppendTo(b)
	}
	return netip.AddrPortFrom(addr, port).AppendTo(b)
}

// endLine ends the line that begins at start. It wraps a long line at spaces, and indents the rest deeper than any other line,
// so that the rest of an untrusted text cannot pass for a line of its own. A word that is too long for a line stays whole.
func endLine(b []byte, start int) []byte {
	const indent = "    "
	for len(b)-start > auditColumns {
		from := start + len(indent)
		space := bytes.LastIndexByte(b[from:start+auditColumns+1], ' ')
		if space < 0 {
			if space = bytes.IndexByte(b[from:], ' '); space < 0 {
				break
			}
		}
		b[from+space], start = '\n', from+space+1
		b = slices.Insert(b, start, []byte(indent)...)
	}
	return append(b, '\n')
}

// printWrapped is safePrintf for one line, which may be long.
func printWrapped(w io.Writer, format string, args ...any) {
	var line bytes.Buffer
	safePrintf(&line, format, args...)
	_, _ = w.Write(endLine(line.Bytes(), 0))
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func printSummary(w io.Writer, rows []*audit.Row) {
	destinations, width := make([]string, len(rows)), len("DESTINATION")
	for i, r := range rows {
		switch destinations[i] = string(appendSocket(appendEscaped(nil, "", r.Protocol), " ", r.Destination, r.DestinationPort)); {
		case !r.Destination.IsValid(): // the row sums up the destinations that have no row of their own
			destinations[i] = "further destinations"
		case r.Callback:
			destinations[i] += " (caller)"
		}
		width = max(width, len(destinations[i]))
	}
	for i, r := range rows {
		last := rows[max(i-1, 0)]
		isOfSameGroup := r.Route == last.Route && r.Namespace == last.Namespace && r.VIP == last.VIP
		if i == 0 || !isOfSameGroup {
			if i > 0 {
				fmt.Fprintln(w)
			}
			printWrapped(w, "Route %s, namespace %s, VIP %s", cmp.Or(r.Route, "-"), cmp.Or(r.Namespace, "unknown"), r.VIP)
			fmt.Fprintf(w, "%-*s  CONNECTIONS  %-20s  LAST\n", width, "DESTINATION", "FIRST")
		}
		fmt.Fprintf(w, "%-*s  %-11d  %s  %s\n", width, destinations[i], r.Connections, formatTime(r.First), formatTime(r.Last))
	}
}

// printCoverage prints which logs were read, and which times they do not cover. found is the number of matching connections.
func printCoverage(w io.Writer, a auditCoverage, found int) {
	switch {
	case found > 0:
	case a.incomplete(found):
		fmt.Fprintln(w, "The logs cannot tell whether there was such a connection.")
	default:
		fmt.Fprintln(w, "No such connection is recorded. Only routes with audit: true have records.")
	}
	fmt.Fprintln(w)
	for _, l := range mergeRotated(a.Looked) { // a.Looked has a summary of each file that was read
		about := pluralize(l.Lines, "line")
		if !l.From.IsZero() {
			about += fmt.Sprintf(" of %s, %s to %s", l.Gateway, formatTime(l.From), formatTime(l.To))
		}
		if l.Damaged > 0 {
			about += fmt.Sprintf(", %d damaged", l.Damaged)
		}
		printWrapped(w, "Read %s: %s", strings.TrimSpace(l.Host+" "+l.File), about)
	}
	printGaps(w, a)
}

// mergeRotated merges the summaries of each log's files into one. In files, a log's rotated files (NAME.*) come just before its
// current file (NAME).
func mergeRotated(files []journal.FileStats) (logs []journal.FileStats) {
	for _, f := range slices.Backward(files) {
		if n := len(logs) - 1; n >= 0 && logs[n].Host == f.Host && strings.HasPrefix(f.File, logs[n].File+".") {
			l := &logs[n]
			l.From, l.To, l.Gateway = cmp.Or(f.From, l.From), cmp.Or(l.To, f.To), cmp.Or(l.Gateway, f.Gateway)
			l.Lines, l.Damaged = l.Lines+f.Lines, l.Damaged+f.Damaged
			continue
		}
		logs = append(logs, f)
	}
	slices.Reverse(logs)
	return logs
}

// maxLaterGaps limits how many gaps after the searched time range are printed. A gap is a time for which records may be missing.
const maxLaterGaps = 3

func printGaps(w io.Writer, a auditCoverage) {
	list := func(heading string, gaps []audit.Gap) {
		if len(gaps) > 0 {
			printWrapped(w, "%s", heading)
		}
		printed := map[string]bool{} // a route with several VIPs has the same gap for each
		for _, g := range gaps {
			why := "no log that was read names a holder"
			switch {
			case g.Unaudited != "":
				why = "audit was off for " + g.Unaudited // g.VIP need not be the route's egress IP
			case g.Cause != "":
				why = fmt.Sprintf("%s held %s, and lost records: %s", g.Gateway, g.VIP, g.Cause)
			case g.Gateway != "":
				why = fmt.Sprintf("%s held %s, and its log of that time was not read or is gone", g.Gateway, g.VIP)
			}
			// formatTime drops fractions of a second, so round the gap's end up.
			line := fmt.Sprintf("%s to %s: %s", formatTime(g.From), formatTime(g.To.Add(time.Second-1)), why)
			if !printed[line] {
				printWrapped(w, "  %s", line)
			}
			printed[line] = true
		}
	}
	list("The answer is incomplete. Connections that ended in these gaps may be missing:", a.Gaps)
	if len(a.Gaps) == 0 {
		heading := fmt.Sprintf("A long connection is missing if it ended in a gap after the range (%d in all):", len(a.LaterGaps))
		list(heading, a.LaterGaps[:min(len(a.LaterGaps), maxLaterGaps)])
	}
	if a.Recent != nil {
		printWrapped(w, "The answer may be incomplete from %s on: an open connection is found once it is a minute old.",
			formatTime(a.Recent.From))
	}
}
