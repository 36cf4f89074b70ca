package manifest

import (
	"bytes"
	"errors"
	"io"
	"regexp"

	yamlv3 "go.yaml.in/yaml/v3"
)

// split cuts the text at the document markers of YAML 1.2.2, section 9.1. It also cuts at the end marker "...", or a parser would
// silently ignore the documents after that.
func split(text []byte) []*document {
	var all []*document
	start, startLine, line := 0, 1, 1
	flush := func(end int) {
		if d := text[start:end]; hasContent(d) {
			all = append(all, &document{text: d, line: startLine})
		}
	}
	for at := 0; at < len(text); line++ {
		next := len(text)
		if n := bytes.IndexByte(text[at:], '\n'); n >= 0 {
			next = at + n + 1
		}
		switch {
		case isMarker(text[at:next], "---"):
			flush(at)
			start, startLine = at, line
		case isMarker(text[at:next], "..."):
			flush(at)
			start, startLine = next, line+1
		}
		at = next
	}
	flush(len(text))
	return all
}

func isMarker(line []byte, marker string) bool {
	rest, ok := bytes.CutPrefix(line, []byte(marker))
	return ok && (len(rest) == 0 || bytes.IndexByte([]byte(" \t\r\n"), rest[0]) >= 0)
}

// hasContent reports whether d has more than white space, comments and directives.
func hasContent(d []byte) bool {
	for line := range bytes.Lines(d) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 && line[0] != '#' && line[0] != '%' && !bytes.Equal(line, []byte("---")) {
			return true
		}
	}
	return false
}

// unindented matches a document whose first key is at the margin. Only a document marker can end such a mapping, so no text can
// follow it.
var unindented = regexp.MustCompile(`\A(?:(?:---)?[ \t]*(?:#.*)?\r?\n)*[a-z]`)

// hasTrailingText reports whether text follows the document's first object. The parser would drop it without an error.
func (d *document) hasTrailingText() bool {
	if unindented.Match(d.text) {
		return false
	}
	decoder := yamlv3.NewDecoder(bytes.NewReader(d.text))
	return decoder.Decode(new(yamlv3.Node)) == nil && !errors.Is(decoder.Decode(new(yamlv3.Node)), io.EOF)
}
