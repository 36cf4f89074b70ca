package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
)

const (
	readmeFile    = "README.md"
	benchmarkFile = "docs/internals/benchmarks.md"
)

var (
	headlinePattern = regexp.MustCompile(`(?m)^- \*\*Performance\*\*.*$`)
	kernelPattern   = regexp.MustCompile(regexp.QuoteMeta(opening("machine")) + `\n(Linux \d+\.\d+)`)
	ratioPattern    = regexp.MustCompile(`; (\d+\.\d+) \(`)
)

// withHeadline returns the README with the figures of the document's table of throughput.
func withHeadline(readme, document string) (string, error) {
	kernel := kernelPattern.FindStringSubmatch(document)
	if kernel == nil || !headlinePattern.MatchString(readme) {
		return "", errors.New("the document names no kernel, or the README has no line for the performance")
	}
	const bulk, connections = 0, 3 // columns
	var missing error
	ratio := func(name string, column int) string {
		title := new(bench).way(name).title
		_, row, _ := strings.Cut(document[strings.Index(document, opening("throughput"))+1:], "\n| "+title+" |")
		row, _, _ = strings.Cut(row, "\n")
		ratios := ratioPattern.FindAllStringSubmatch(row, -1)
		if len(ratios) <= column {
			missing = fmt.Errorf("the table of throughput lacks the row %q", title)
			return ""
		}
		return ratios[column][1] + "×"
	}
	line := fmt.Sprintf("- **Performance** on %s, relative to a plain VXLAN tunnel with SNAT: bulk TCP reaches %s, %s with IPv6, or %s "+
		"without the [fast path](docs/reference/fast-path.md). New connections reach %s.",
		kernel[1], ratio(idle, bulk), ratio("six", bulk), ratio("slow", bulk), ratio(idle, connections))
	return headlinePattern.ReplaceAllLiteralString(readme, line), missing
}

func writeHeadline(document string) error {
	text, err := os.ReadFile(readmeFile)
	if err != nil {
		return err
	}
	readme, err := withHeadline(string(text), document)
	if err != nil {
		return err
	}
	return os.WriteFile(readmeFile, []byte(readme), 0o644)
}
