package manifest

import "bytes"

// split cuts the text at the document markers of YAML 1.2.2, section 9.1. A document ended by "..." must not hide the
// ones after it.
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

// byteOrderMark may begin any document of concatenated files (YAML 1.2.2, section 5.2).
var byteOrderMark = []byte("\xef\xbb\xbf")

func isMarker(line []byte, marker string) bool {
	rest, ok := bytes.CutPrefix(bytes.TrimPrefix(line, byteOrderMark), []byte(marker))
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
