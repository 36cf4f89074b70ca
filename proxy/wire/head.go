package wire

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/http/httpguts"

	"github.com/sallyport/sallyport/internal/escape"
)

// longestPrinted is how much of a peer's input a message quotes.
const longestPrinted = 80

// maxFields is the maximum number of header fields. A short field takes many times its size in memory.
const maxFields = 500

// syntaxError means that a peer's HTTP message is invalid, as opposed to a failure of its connection.
type syntaxError string

func (e syntaxError) Error() string { return string(e) }

const errTooLong syntaxError = "the head is too long"

func invalid(what, text string) error {
	return syntaxError(fmt.Sprintf("invalid %s %q", what, escape.Brief(text, longestPrinted)))
}

func isSyntax(err error) bool { return errors.As(err, new(syntaxError)) }

// lineReader reads the lines of a message's head, and stops at a total size. The proxy does not use the parser of net/http,
// which changes the case and order of fields, adds fields, and hides those that make the framing ambiguous.
type lineReader struct {
	in   *bufio.Reader
	left int // how many more bytes the head may have
}

// raw returns the next line with its line ending.
func (l *lineReader) raw() (string, error) {
	var line []byte
	for {
		if l.left <= 0 {
			return "", errTooLong
		}
		b, err := l.in.ReadByte()
		if err != nil {
			return "", err
		}
		l.left--
		if line = append(line, b); b == '\n' {
			return string(line), nil
		}
	}
}

// next returns the next line without its CRLF or bare LF (RFC 9112, 2.2).
func (l *lineReader) next() (string, error) {
	line, err := l.raw()
	return strings.TrimSuffix(strings.TrimSuffix(line, "\n"), "\r"), err
}

// first skips empty lines and returns the start line (RFC 9112, 2.2).
func (l *lineReader) first() (string, error) {
	for {
		if line, err := l.next(); line != "" || err != nil {
			return line, err
		}
	}
}

// fields reads header or trailer fields up to the empty line. It rejects folded lines and whitespace before a colon, which other
// parsers read in different ways (RFC 9112, 5). If repair is true it corrects both instead, as a proxy must in a response.
func (l *lineReader) fields(repair bool) (fields, error) {
	var unfolded [][]byte
	for {
		line, err := l.next()
		if err != nil {
			return nil, err
		}
		if line == "" {
			break
		}
		if last := len(unfolded) - 1; repair && last >= 0 && strings.ContainsAny(line[:1], " \t") {
			unfolded[last] = append(unfolded[last], " "+trim(line)...)
		} else {
			unfolded = append(unfolded, []byte(line))
		}
		if len(unfolded) > maxFields {
			return nil, syntaxError(fmt.Sprintf("more than %d header fields", maxFields))
		}
	}
	var all fields
	for _, line := range unfolded {
		name, value, found := strings.Cut(string(line), ":")
		if repair {
			name = strings.TrimRight(name, " \t")
		}
		// The errors never quote a value, which could be a password.
		switch {
		case !found:
			return nil, syntaxError("a header line has no colon")
		case !httpguts.ValidHeaderFieldName(name):
			return nil, invalid("header name", name)
		case !httpguts.ValidHeaderFieldValue(value):
			return nil, invalid("value of header", name)
		}
		all = append(all, field{name, trim(value)})
	}
	return all, nil
}

func trim(s string) string { return strings.Trim(s, " \t") }

// isVersion reports whether text names a version of HTTP/1.
func isVersion(text string) bool {
	minor, is := strings.CutPrefix(text, "HTTP/1.")
	return is && len(minor) == 1 && isDigits(minor)
}

func isDigits(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

const http10 = "HTTP/1.0"

type field struct{ name, value string }

// fields are the header or trailer fields of a message, in their original order and case.
type fields []field

// values returns the value of each field with the name.
func (fs fields) values(name string) []string {
	var values []string
	for _, f := range fs {
		if strings.EqualFold(f.name, name) {
			values = append(values, f.value)
		}
	}
	return values
}

// list returns the comma-separated elements of all fields with the name, in lower case.
func (fs fields) list(name string) []string {
	var elements []string
	for _, value := range fs.values(name) {
		for element := range strings.SplitSeq(value, ",") {
			elements = append(elements, strings.Map(lowerASCII, trim(element)))
		}
	}
	return elements
}

// lowerASCII leaves other letters alone: unicode.ToLower turns the Kelvin sign into k.
func lowerASCII(r rune) rune {
	if r > unicode.MaxASCII {
		return r
	}
	return unicode.ToLower(r)
}

// without returns the fields that have none of the names, which must be in lower case.
func (fs fields) without(names ...string) fields {
	sorted := slices.Sorted(slices.Values(names)) // a Connection field can list thousands
	return slices.DeleteFunc(slices.Clone(fs), func(f field) bool {
		_, found := slices.BinarySearch(sorted, strings.ToLower(f.name))
		return found
	})
}

// hopByHop are the fields that concern one connection (RFC 9110, 7.6.1 and 11.7), and those that frame the body. The
// proxy writes its own.
var hopByHop = []string{
	"connection", "proxy-connection", "keep-alive", "te", "upgrade", "transfer-encoding", "content-length",
	"proxy-authorization", "proxy-authenticate", "proxy-authentication-info",
}

// endToEnd returns the fields to forward from a message of the given version, and the proxy's Via (RFC 9110, 7.6.3).
func (fs fields) endToEnd(version string) fields {
	return append(fs.without(append(fs.list("Connection"), hopByHop...)...), field{"Via", strings.TrimPrefix(version, "HTTP/") + " sallyport"})
}

// upgrade returns the fields that pass a protocol upgrade on, or nil if the message has none (RFC 9110, 7.8).
func (fs fields) upgrade() fields {
	protocols := strings.Join(fs.values("Upgrade"), ", ")
	if protocols == "" {
		return nil
	}
	return fields{{"Connection", "Upgrade"}, {"Upgrade", protocols}}
}

// writeHead writes a line, the fields, and the empty line that ends them.
func writeHead(w io.Writer, line string, fs fields) error {
	head := []byte(line + "\r\n")
	for _, f := range fs {
		head = fmt.Appendf(head, "%s: %s\r\n", f.name, f.value)
	}
	_, err := w.Write(append(head, "\r\n"...))
	return err
}
