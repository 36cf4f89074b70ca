package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/objects"
)

// contents are what one file says.
type contents struct {
	objects  []object
	problems []cluster.Problem
	// refused are the objects that are in the file but cannot be used; one without
	// a name could be any.
	refused []key
	blank   bool // nothing but white space
}

// parser reads one file's text.
type parser struct {
	path string
	objects.Intern
	mixed mixed
	named map[string]int // problems by kind
	contents
}

// parse reads a file of a folder that is ours alone: whatever is not understood is refused.
func parse(path string, text []byte, in objects.Intern) contents {
	return parseAs(ours, path, text, in)
}

func parseAs(m mixed, path string, text []byte, in objects.Intern) contents {
	p := parser{path: path, Intern: in, mixed: m, named: map[string]int{}}
	p.blank = len(bytes.TrimSpace(text)) == 0
	p.read(text)
	p.more()
	return p.contents
}

func (p *parser) read(text []byte) {
	if isUTF16(text) {
		if !p.passes(bytes.ReplaceAll(text, []byte{0}, nil)) {
			p.refuse(&document{line: 1}, "", key{}, "", cluster.Unreadable, "the text is UTF-16: save it as UTF-8")
		}
		return
	}
	if bytes.IndexByte(text, '\n') < 0 {
		text = bytes.ReplaceAll(text, []byte("\r"), []byte("\n")) // a line break, too (YAML 1.2.2, section 5.4)
	}
	if strings.EqualFold(filepath.Ext(p.path), ".json") {
		p.json(bytes.TrimPrefix(text, byteOrder))
		return
	}
	for _, d := range split(text) {
		if d.repeated() > MostRepeated {
			if !p.passes(d.text) {
				p.refuse(d, "", key{}, "", cluster.Invalid, fmt.Sprintf("its aliases (*NAME) stand for more than %d bytes: use fewer of them", MostRepeated))
			}
			continue
		}
		raw, err := yaml.YAMLToJSONStrict(d.text)
		if err != nil {
			if !p.passes(d.text) {
				p.unreadable(d, err)
			}
			continue
		}
		p.document(d, raw)
	}
}

func (p *parser) json(text []byte) {
	if line := notUTF8(text); line > 0 { // a decoder would put another character there
		if !p.passes(text) {
			p.refuse(&document{line: line}, "", key{}, "", cluster.Unreadable, "the text is not UTF-8: save it as UTF-8")
		}
		return
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	line, counted := 1, 0
	for {
		start := decoder.InputOffset()
		var raw json.RawMessage
		err := decoder.Decode(&raw)
		if errors.Is(err, io.EOF) {
			return
		}
		start += int64(len(text[start:]) - len(bytes.TrimLeft(text[start:], " \t\r\n")))
		line, counted = line+bytes.Count(text[counted:start], []byte("\n")), int(start)
		d := &document{text: text[start:decoder.InputOffset()], line: line}
		if err != nil && p.passes(text) {
			return
		}
		if err != nil {
			var syntax *json.SyntaxError
			if errors.As(err, &syntax) {
				d.line = 1 + bytes.Count(text[:min(int(syntax.Offset), len(text))], []byte("\n"))
			}
			p.refused = append(p.refused, key{})
			p.problems = append(p.problems, cluster.Problem{
				Object: cluster.Object{Name: p.path}, File: p.path, Line: d.line, Reason: cluster.Unreadable,
				Message: fmt.Sprintf("not JSON (%v): correct it; what was read from it before stays in force", err),
			})
			return
		}
		p.document(d, raw)
	}
}
