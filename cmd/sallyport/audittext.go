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
		b = appendPlain(appendPlain(appendPlain(b, "", r.Pod.Namespace), "/", r.Pod.Name), " on ", cmp.Or(r.Pod.Node, "-"))
	}
	b = endLine(appendPlain(b, ", route ", cmp.Or(r.Route, "-")), start)

	start = len(b)
	b = appendSocket(appendPlain(b, "  ", r.Protocol), " ", r.Source, r.SourcePort)
	b = appendSocket(b, " as ", r.VIP, r.Port)
	if r.Callback {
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
		b = appendPlain(audit.AppendTime(append(b, " to "...), r.Time), ", ", cmp.Or(string(r.Reason), "-"))
	}
	return endLine(appendPlain(b, ", recorded by ", r.Gateway), start)
}

// appendEscaped appends the trusted text as it is, and then the untrusted text, escaped as safePrintf does.
func appendPlain(b []byte, ours, theirs string) []byte {
	n := 0
	for n < len(theirs) && theirs[n]-' ' <= '~'-' ' {
		n++
	}
	if n < len(theirs) || n > longestPrinted {
		theirs = escape.Brief(theirs, longestPrinted)
	}
	return append(append(b, ours...), theirs...)
}

func appendSocket(b []byte, before string, addr netip.Addr, port uint16) []byte {
	if b, addr = append(b, before...), addr.WithZone(""); port == 0 {
		return addr.AppendTo(b)
	}
	return netip.AddrPortFrom(addr, port).AppendTo(b)
}

// endLine ends the line that begins at start. It wraps a long line at spaces, and indents the rest deeper than any other
// line, so that an untrusted text cannot pass for one. A longer word stays whole.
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
func sayWrapped(w io.Writer, format string, args ...any) {
	var line bytes.Buffer
	say(&line, format, args...)
	_, _ = w.Write(endLine(line.Bytes(), 0))
}

func toSecond(t time.Time) string { return t.UTC().Format(time.RFC3339) }

func printSummary(w io.Writer, rows []*audit.Row) {
	destinations, width := make([]string, len(rows)), len("DESTINATION")
	for i, r := range rows {
		switch destinations[i] = string(appendSocket(appendPlain(nil, "", r.Protocol), " ", r.Destination, r.DestinationPort)); {
		case !r.Destination.IsValid():
			destinations[i] = "further destinations"
		case r.Callback:
			destinations[i] += " (caller)"
		}
		width = max(width, len(destinations[i]))
	}
	for i, r := range rows {
		if i == 0 || r.Route != rows[i-1].Route || r.Namespace != rows[i-1].Namespace || r.VIP != rows[i-1].VIP {
			if i > 0 {
				fmt.Fprintln(w)
			}
			sayWrapped(w, "Route %s, namespace %s, VIP %s", cmp.Or(r.Route, "-"), cmp.Or(r.Namespace, "unknown"), r.VIP)
			fmt.Fprintf(w, "%-*s  CONNECTIONS  %-20s  LAST\n", width, "DESTINATION", "FIRST")
		}
		fmt.Fprintf(w, "%-*s  %-11d  %s  %s\n", width, destinations[i], r.Connections, toSecond(r.First), toSecond(r.Last))
	}
}

// printCoverage prints what was read, and what is missing.
func printCoverage(w io.Writer, a auditAnswer, found int) {
	switch {
	case found > 0:
	case a.incomplete(found):
		fmt.Fprintln(w, "The logs cannot tell whether there was such a connection.")
	default:
		fmt.Fprintln(w, "No such connection is recorded. Only routes with audit: true have records, and open connections need --audit-start.")
	}
	fmt.Fprintln(w)
	for _, l := range byLog(a.Looked) {
		about := counted(l.Lines, "line")
		if !l.From.IsZero() {
			about += fmt.Sprintf(" of %s, %s to %s", l.Gateway, toSecond(l.From), toSecond(l.To))
		}
		if l.Damaged > 0 {
			about += fmt.Sprintf(", %d damaged", l.Damaged)
		}
		sayWrapped(w, "Read %s: %s", strings.TrimSpace(l.Host+" "+l.File), about)
	}
	printGaps(w, a)
}

// byLog joins each log's rotated files with the file that follows them.
func byLog(files []journal.Looked) (logs []journal.Looked) {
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

// mostLaterGaps limits the gaps after the range that are printed.
const mostLaterGaps = 3

func printGaps(w io.Writer, a auditAnswer) {
	list := func(heading string, gaps []audit.Gap) {
		if len(gaps) > 0 {
			sayWrapped(w, "%s", heading)
		}
		for _, g := range gaps {
			why := "no log that was read names a holder"
			switch {
			case g.Cause != "":
				why = fmt.Sprintf("%s held %s, and lost records: %s", g.Gateway, g.VIP, g.Cause)
			case g.Gateway != "":
				why = fmt.Sprintf("%s held %s, and its log of that time was not read or is gone", g.Gateway, g.VIP)
			}
			sayWrapped(w, "  %s to %s: %s", toSecond(g.From), toSecond(g.To.Add(time.Second-1)), why)
		}
	}
	list("The answer is incomplete. Connections that ended in these gaps may be missing:", a.Gaps)
	if len(a.Gaps) == 0 {
		list(fmt.Sprintf("A long connection is missing if it ended in a gap after the range (%d in all):", len(a.LaterGaps)), a.LaterGaps[:min(len(a.LaterGaps), mostLaterGaps)])
	}
}
