package main

import (
	"fmt"
	"os"
	"slices"
	"strings"
)

func opening(name string) string { return "<!-- bench " + name + " -->" }
func closing(name string) string { return "<!-- end " + name + " -->" }

// splice puts a section's figures between its marks in the document and leaves all else alone.
func splice(document, name, figures string) (string, error) {
	if strings.Contains(figures, "NaN") || strings.Contains(figures, "+Inf") {
		return "", fmt.Errorf("the baseline of a ratio was not measured:\n%s", figures)
	}
	before, rest, found := strings.Cut(document, opening(name))
	_, after, closed := strings.Cut(rest, closing(name))
	if !found || !closed {
		return "", fmt.Errorf("it has no place for them: write %q and %q, each on a line", opening(name), closing(name))
	}
	return before + opening(name) + "\n" + strings.TrimSpace(figures) + "\n" + closing(name) + after, nil
}

// unpublished has, by section, the variants that have no row in the document. They are measured only if their section is named.
var unpublished = map[string][]string{
	"peers":      {"stop", "kill", "pause", "keepalived-50ms", "request-retry"},
	"pauses":     {"memory"},
	"throughput": {"plain", "own", "many", "dual"},
	"path":       {"packets", "https-standby"},
	"vips":       {"cloud"},
	"groups":     {"crash", "cloud"},
	"flows":      {"short"},
	"blocks":     {"routed"},
}

// details has, by section, texts that identify the rows which are printed but left out of the document. A text in a
// table's heading leaves out the whole table.
var details = map[string][]string{
	"peers":      {"`SIGSTOP`", "`SIGTERM`", "`kill -9`", "keepalived 50 ms", "`--request-retry", "labs rebuilt"},
	"pauses":     {"3 more, both standbys", "3 more, the holder", "memory pressure"},
	"handover":   {"nothing moved"},
	"path":       {"large packet", "from a standby's node"},
	"throughput": {"plain routed forwarding", "dual stack, IPv4", "from the holder's own node", "5,000 pods"},
	"idle":       {"3,000 addresses", "the same on the holder"},
	"flows":      {"event overruns", "meanwhile", "short connections by packets", "CPU for 100000", "memory of the program"},
	"vips":       {"`--timing cloud`"},
	"groups":     {"node crashes", "`cloud`"},
	"blocks":     {"routed VIP", "without tenants"},
	"scale":      {"status writes", "applies for", "CPU until ready", "longest stall"},
	"dense":      {"part of it", "resident after", "start of the process", "a pod that opts in"},
}

func withoutDetails(section, tables string) string {
	isDetail := func(row string) bool {
		return slices.ContainsFunc(details[section], func(text string) bool { return strings.Contains(row, text) })
	}
	var kept []string
	for one := range strings.SplitSeq(tables, "\n\n") {
		if rows := strings.Split(one, "\n"); !isDetail(rows[0]) {
			kept = append(kept, strings.Join(slices.DeleteFunc(rows, isDetail), "\n"))
		}
	}
	return strings.Join(kept, "\n\n")
}

// measurement is the result of one section.
type measurement struct {
	section string
	tables  string
	command string
	machine string
	fullRun bool // whether the same run measures all of the document's sections
}

// into returns the document with the measurement. The document describes the machine of the last full run once. A table
// has its own caption only if it comes from another machine, or from a command with flags.
func (m measurement) into(document string) (string, error) {
	described, err := splice(document, "machine", m.machine)
	if err != nil {
		return "", err
	}
	if m.fullRun {
		document = described
	}
	var caption string
	switch {
	case document != described:
		caption = fmt.Sprintf("`%s`, on another machine: %s\n\n", m.command, m.machine)
	case strings.Contains(m.command, " --"):
		caption = fmt.Sprintf("`%s`\n\n", m.command)
	}
	return splice(document, m.section, caption+withoutDetails(m.section, m.tables))
}

func (b *bench) write(m measurement) error {
	if b.out == "-" || slices.Contains(printedOnly, m.section) {
		return nil
	}
	text, err := os.ReadFile(b.out)
	if err != nil {
		return fmt.Errorf("read the document: %w", err)
	}
	document, err := m.into(string(text))
	if err != nil {
		return fmt.Errorf("write to %s: %w", b.out, err)
	}
	if err := os.WriteFile(b.out, []byte(document), 0o644); err != nil {
		return fmt.Errorf("write the document: %w", err)
	}
	progress("%s is in %s", m.section, b.out)
	if m.section == "throughput" && b.out == benchmarkFile {
		return writeHeadline(document)
	}
	return nil
}

// table renders rows as Markdown, the first row being the heading and the first
// column text.
func table(rows [][]string) string {
	var out strings.Builder
	for i, row := range rows {
		fmt.Fprintf(&out, "| %s |\n", strings.Join(row, " | "))
		if i == 0 {
			fmt.Fprintf(&out, "| --- |%s\n", strings.Repeat(" ---: |", len(row)-1))
		}
	}
	return out.String()
}
