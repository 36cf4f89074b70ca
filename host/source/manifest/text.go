package manifest

import (
	"bytes"
	"fmt"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	textunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"sigs.k8s.io/yaml"
)

// This file handles a manifest's raw text: its encoding, and helpful messages for text that is not valid YAML.

// decode returns a file's text without its byte order marks, and as UTF-8 if the mark says UTF-16. Other bytes stay as
// they are.
func decode(text []byte) []byte {
	text, _, _ = transform.Bytes(textunicode.BOMOverride(transform.Nop), text) // these decoders substitute, and never fail
	if bytes.IndexByte(text, '\n') < 0 {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n")) // CR alone is a line break too (YAML 1.2.2, section 5.4)
	}
	return bytes.ReplaceAll(text, []byte("\n\ufeff"), []byte("\n")) // files joined with cat have a mark at each seam
}

// notUTF8 returns the number of the first line that is not valid UTF-8, or 0.
func notUTF8(text []byte) int {
	line := 0
	for l := range bytes.Lines(text) {
		line++
		if !utf8.Valid(l) {
			return line
		}
	}
	return 0
}

// diagnoseText looks for the mistakes that the YAML parser explains badly or places on the wrong line. It returns the
// line in the text and the remedy, or 0 if it finds none.
func diagnoseText(text []byte) (line int, what string) {
	if line = notUTF8(text); line > 0 {
		return line, "this line has a character that is not UTF-8: save it as UTF-8"
	}
	if line, what = findFakeSpace(text); line > 0 {
		return line, what
	}
	for l := range bytes.Lines(text) {
		line++
		indent := l[:len(l)-len(bytes.TrimLeft(l, " \t"))]
		if bytes.IndexByte(indent, '\t') >= 0 && len(bytes.TrimSpace(l)) > 0 {
			return line, "a tab indents this line: write spaces"
		}
		if m := bareWildcard.FindSubmatch(l); m != nil {
			return line, fmt.Sprintf("YAML reads a leading * as an alias: put the wildcard in quotes, as in %q", m[1])
		}
		if bytes.HasPrefix(l, []byte("```")) {
			return line, "this line is a Markdown code fence, not YAML: remove it"
		}
	}
	return 0, ""
}

// bareWildcard matches a line in which a value begins with "*." or "**." and is not in quotes or in a comment.
var bareWildcard = regexp.MustCompile(`^[^#]*?(?:: |- |[\[,]) *(\*\*?\.[\w.*-]{1,253})`)

// findFakeSpace finds the first character that only looks like a space and stands where YAML needs a real one.
func findFakeSpace(text []byte) (line int, what string) {
	for l := range bytes.Lines(text) {
		line++
		if what = describeInvisible(beforeValue(l)); what != "" {
			return line, what
		}
	}
	return 0, ""
}

var yamlLine = regexp.MustCompile(`line (\d+): `)

// maxSearchBytes is the size of the largest text that locateYAMLError searches for the true line.
const maxSearchBytes = 64 << 10

// locateYAMLError returns the line of a YAML error, and a message in the parser's words. The parser often names the
// line where the enclosing mapping begins, so this searches for the fewest leading lines that give the same error.
func locateYAMLError(text []byte, err error) (line int, what string) {
	words := func(err error) string {
		said := strings.TrimPrefix(err.Error(), "yaml: ")
		return strings.Join(strings.Fields(yamlLine.ReplaceAllString(said, "")), " ")
	}
	what = words(err)
	// Use the parser's line if the syntax is valid ("unmarshal errors", such as a duplicate key), or if the text is too long to
	// parse repeatedly.
	if m := yamlLine.FindStringSubmatch(err.Error()); m != nil && (strings.Contains(what, "unmarshal errors") || len(text) > maxSearchBytes) {
		line, _ = strconv.Atoi(m[1])
	} else {
		ends := []int{0} // ends[n] is the offset after the first n lines
		for l := range bytes.Lines(text) {
			ends = append(ends, ends[len(ends)-1]+len(l))
		}
		line = 1 + sort.Search(len(ends)-2, func(n int) bool {
			_, err := yaml.YAMLToJSONStrict(text[:ends[n+1]])
			return err != nil && words(err) == what
		})
	}
	return line, fmt.Sprintf("not YAML (%s): correct it", strings.TrimPrefix(what, "unmarshal errors: "))
}

// beforeValue returns the part of a YAML line before its value: indentation, key, colon and spaces.
func beforeValue(line []byte) []byte {
	name, value, found := bytes.Cut(line, []byte(":"))
	if !found || bytes.ContainsAny(name, `"'`) {
		return line[:len(line)-len(bytes.TrimLeftFunc(line, unicode.IsSpace))]
	}
	return line[:len(name)+1+len(value)-len(bytes.TrimLeftFunc(value, unicode.IsSpace))]
}

// describeInvisible returns a message if the line has a character that looks like a space, or like nothing, but is not
// white space to YAML. Web pages and word processors insert such characters.
func describeInvisible(line []byte) string {
	code, _, _ := bytes.Cut(line, []byte(" #"))
	if bytes.HasPrefix(bytes.TrimSpace(code), []byte("#")) {
		return ""
	}
	for _, r := range string(code) {
		switch r {
		case '\u00a0', '\u2007', '\u202f':
			return "a no-break space is in this line, as copied from a web page: write an ordinary space"
		case '\u200b', '\u200c', '\u200d', '\u2060', '\ufeff', '\u00ad', '\u200e', '\u200f':
			return fmt.Sprintf("an invisible character (%U) is in this line, as copied from a web page: remove it", r)
		case '\u3000', '\u2002', '\u2003', '\u2009':
			return fmt.Sprintf("a space character that YAML does not accept (%U) is in this line: write an ordinary space", r)
		}
	}
	return ""
}
