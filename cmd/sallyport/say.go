package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/escape"
)

// longestPrinted limits how much of one argument is printed: nobody reads more.
const longestPrinted = 4096

// say is fmt.Fprintf for a terminal. The arguments may be untrusted, so it escapes and shortens them: only the format
// can end a line or a table cell, and nothing can move the cursor.
func say(w io.Writer, format string, args ...any) {
	said := make([]any, len(args))
	for i, a := range args {
		said[i] = untrusted{a}
	}
	fmt.Fprintf(w, format, said...)
}

type untrusted struct{ any }

// Format implements fmt.Formatter.
func (v untrusted) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, escape.Brief(fmt.Sprintf(fmt.FormatString(f, verb), v.any), longestPrinted))
}

// printError prints why a command failed. Joined errors get a line each, and only the first line begins with the
// program's name.
func printError(w io.Writer, err error) {
	for i, line := range strings.Split(err.Error(), "\n") {
		say(w, map[bool]string{true: "sallyport: %s\n", false: "  %s\n"}[i == 0], line)
	}
}

// advising returns the writer for a report. For a cluster, it replaces the flags in each line by Helm values.
func advising(w io.Writer, ofCluster bool) io.Writer {
	if ofCluster {
		return helmWriter{w}
	}
	return w
}

type helmWriter struct{ io.Writer }

func (w helmWriter) Write(lines []byte) (int, error) {
	_, err := io.WriteString(w.Writer, status.ForHelm(string(lines)))
	return len(lines), err
}
