package main

import (
	"fmt"
	"io"
	"strings"

	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/escape"
)

// maxPrintedBytes limits how much of one argument is printed: nobody reads more.
const maxPrintedBytes = 4096

// safePrintf is fmt.Fprintf for a terminal. The arguments may be untrusted, so it escapes and shortens them: only the format
// can end a line or a table cell, and nothing can move the cursor.
func safePrintf(w io.Writer, format string, args ...any) {
	escaped := make([]any, len(args))
	for i, a := range args {
		escaped[i] = untrusted{a}
	}
	fmt.Fprintf(w, format, escaped...)
}

type untrusted struct{ any }

// Format implements fmt.Formatter.
func (v untrusted) Format(f fmt.State, verb rune) {
	_, _ = io.WriteString(f, escape.Brief(fmt.Sprintf(fmt.FormatString(f, verb), v.any), maxPrintedBytes))
}

// printError prints why a command failed. Joined errors get a line each, and only the first line begins with the
// program's name.
func printError(w io.Writer, err error) {
	for i, line := range strings.Split(err.Error(), "\n") {
		safePrintf(w, map[bool]string{true: "sallyport: %s\n", false: "  %s\n"}[i == 0], line)
	}
}

// reportWriter returns the writer for a report. Messages advise on command-line flags, but in a cluster the Helm chart sets
// those. So if ofCluster is true, the writer replaces each flag's name by that of its Helm value.
func reportWriter(w io.Writer, ofCluster bool) io.Writer {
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
