// Package escape escapes untrusted text for display. Annotations, labels and the errors of other programs must not move
// a terminal's cursor, start a new line or reverse the direction of a line.
package escape

import (
	"strconv"
	"strings"
	"unicode/utf8"
)

// Text returns s on one line, with unprintable characters escaped as in Go: \n, \x1b, \u202e.
func Text(s string) string {
	if strings.IndexFunc(s, unprintable) < 0 && utf8.ValidString(s) {
		return s
	}
	var b strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if unprintable(r) || r == utf8.RuneError && size == 1 {
			quoted := strconv.Quote(s[:size])
			b.WriteString(quoted[1 : len(quoted)-1])
		} else {
			b.WriteString(s[:size])
		}
		s = s[size:]
	}
	return b.String()
}

func unprintable(r rune) bool { return !strconv.IsPrint(r) }

// Few joins the first items, at most the given number, and counts the rest: "a, b, and 3 more".
func Few(items []string, separator string, most int) string {
	if more := len(items) - most; more > 0 {
		items = append(items[:most:most], "and "+strconv.Itoa(more)+" more")
	}
	return strings.Join(items, separator)
}

// Brief is like Text, but truncates the result to the given number of bytes.
func Brief(s string, most int) string {
	const more = "..."
	if len(s) > most { // cut first, so that the rest need not be escaped
		s = Text(strings.ToValidUTF8(s[:most], "")) + more
	} else {
		s = Text(s)
	}
	if len(s) <= most {
		return s
	}
	return strings.ToValidUTF8(s[:most-len(more)], "") + more
}
