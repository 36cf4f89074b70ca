package main

import (
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// leftToArea matches the reason of a test that is skipped because an area runs it.
var leftToArea = regexp.MustCompile(`make test-all AREA=(\w+)`)

// print writes the summary. Only the skipped tests that no area runs get a line each, because the machine lacks
// something that they need.
func (t *tally) print(out io.Writer) error {
	var areas, unrun []string
	for _, reason := range t.skipped {
		if found := leftToArea.FindStringSubmatch(reason); found != nil {
			areas = append(areas, found[1])
		} else {
			unrun = append(unrun, reason)
		}
	}
	printList(out, "skipped", unrun)
	printList(out, "repeated after a stall", t.repeated)
	fmt.Fprintf(out, "%d tests passed", t.passed)
	if t.secondTries > 0 {
		fmt.Fprintf(out, ", %d of them at a second try after a stall of the machine", t.secondTries)
	}
	fmt.Fprintln(out, ".")
	if left := len(areas); left > 0 {
		slices.Sort(areas)
		fmt.Fprintf(out, "make test-all AREA=NAME runs %d more: %s.\n", left, strings.Join(slices.Compact(areas), ", "))
	}
	if t.notRun != "" {
		fmt.Fprintf(out, "Not run: %s.\n", t.notRun)
	}
	if len(t.red) > 0 {
		printList(out, fmt.Sprintf("%d failed", len(t.red)), t.red)
		return errRed
	}
	return nil
}

// messageStart matches the first line of what a test passed to Log, Error or Fatal.
var messageStart = regexp.MustCompile(`(?m)^ +(\S+\.go:\d+: .{0,400})`)

// lastMessages returns the first line of a failed test's last messages, each after a line break. In the full output,
// hundreds of lines of the programs' logs follow the cause, so the end of that output does not show it.
func lastMessages(said string) string {
	const most = 12
	var lines strings.Builder
	found := messageStart.FindAllStringSubmatch(said, -1)
	for _, message := range found[max(0, len(found)-most):] {
		lines.WriteString("\n    " + message[1])
	}
	return lines.String()
}

func printList(out io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(out, "%s:\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}
