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

func (b *bench) write(name, body string) error {
	if b.out == "-" || slices.Contains(printedOnly, name) {
		fmt.Println(body)
		return nil
	}
	text, err := os.ReadFile(b.out)
	if err != nil {
		return fmt.Errorf("read the document: %w", err)
	}
	document, err := splice(string(text), name, body)
	if err != nil {
		return fmt.Errorf("write to %s: %w", b.out, err)
	}
	if err := os.WriteFile(b.out, []byte(document), 0o644); err != nil {
		return fmt.Errorf("write the document: %w", err)
	}
	progress("%s is in %s", name, b.out)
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
