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
	"github.com/sallyport/sallyport/host/source/objects"
)

// contents are the result of parsing one file.
type contents struct {
	objects  []object
	problems []cluster.Problem
	// refused are the objects that are in the file but cannot be used. The zero key stands for text so broken that it could
	// have been any object.
	refused []key
	invalid []cluster.InvalidRoute // the readable parts of the refused routes
	written []written              // only with keepJSON
	blank   bool                   // nothing but white space
}

// parser reads one file's text.
type parser struct {
	path           string
	objects.Intern                // lets objects share equal strings
	origin         origin         // how the file was found, which decides whether other software's manifests are tolerated
	problemCount   map[string]int // by kind of object, to limit how many are reported
	template       bool           // an unrendered template was reported, which happens once for each file
	keepsJSON      bool
	contents
}

// keepJSON is the option of parseAs that fills contents.written.
func keepJSON(p *parser) { p.keepsJSON = true }

// parse reads a file of the directory of --source. That directory must have only manifests for Sallyport, so parse refuses
// whatever it does not understand.
func parse(path string, text []byte, intern objects.Intern) contents {
	return parseAs(sourceFolder, path, text, intern)
}

func parseAs(from origin, path string, text []byte, intern objects.Intern, options ...func(*parser)) contents {
	p := parser{path: path, Intern: intern, origin: from, problemCount: map[string]int{}}
	for _, option := range options {
		option(&p)
	}
	p.read(text)
	p.reportOmitted() // says how many problems were over the limit
	return p.contents
}

// read parses the file's text. Here and below, p.refuse reports a document that cannot be parsed. Its empty arguments say that no
// object or field is known. p.maySkip is asked first, because `sallyport check` tolerates templates and other software's files.
func (p *parser) read(text []byte) {
	text = decode(text) // to UTF-8, without a byte order mark
	p.blank = len(bytes.TrimSpace(text)) == 0
	if bytes.IndexByte(text, 0) >= 0 {
		if !p.maySkip(&document{text: bytes.ReplaceAll(text, []byte{0}, nil), line: 1}) {
			p.refuse(&document{line: 1}, "", key{}, "", cluster.FileUnreadable,
				"the text has NUL bytes, as in UTF-16 without a byte order mark: save it as UTF-8")
		}
		return
	}
	if strings.EqualFold(filepath.Ext(p.path), ".json") {
		p.json(text)
		return
	}
	for _, d := range split(text) {
		p.document(d)
	}
}

// toJSON converts a document, or refuses it and returns false.
func (p *parser) toJSON(d *document) (raw []byte, ok bool) {
	var invalid string
	switch {
	case d.tooLarge():
		invalid = fmt.Sprintf("the document has more than %d MiB, which is the limit of one object: move it out of this directory, or write its objects as a List, as kubectl get -o yaml does",
			MostDocument>>20)
	case d.isJSON:
		return d.text, true
	case d.aliasBytes() > MostAliasBytes:
		invalid = fmt.Sprintf("its YAML aliases (*NAME) expand to more than %d bytes: use fewer of them", MostAliasBytes)
	default:
		raw, err := yaml.YAMLToJSONStrict(d.text)
		if err != nil && !p.maySkip(d) {
			p.unreadable(d, err)
		}
		if err != nil || !d.hasTrailingText() {
			return raw, err == nil
		}
		invalid = "more text follows this object: put a line with --- between two objects"
	}
	if !p.maySkip(d) {
		p.refuse(d, "", key{}, "", cluster.ObjectInvalid, invalid)
	}
	return nil, false
}

// json parses a file of one or more JSON values.
func (p *parser) json(text []byte) {
	whole := &document{text: text, line: 1}
	if line := notUTF8(text); line > 0 { // the decoder would silently substitute U+FFFD
		if !p.maySkip(whole) {
			p.refuse(&document{line: line}, "", key{}, "", cluster.FileUnreadable,
				"this line has a character that is not UTF-8, so gateways and agents ignore the file: save it as UTF-8")
		}
		return
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	line, countedUpTo := 1, 0 // line is the number of the line that has the byte offset countedUpTo
	for {
		start := decoder.InputOffset()
		err := decoder.Decode(new(skipped)) // only finds the end of the value
		if errors.Is(err, io.EOF) {
			return
		}
		start += int64(len(text[start:]) - len(bytes.TrimLeft(text[start:], " \t\r\n")))
		line, countedUpTo = line+bytes.Count(text[countedUpTo:start], []byte("\n")), int(start)
		if err != nil && p.maySkip(whole) {
			return
		}
		if err != nil {
			var syntax *json.SyntaxError
			if errors.As(err, &syntax) {
				line = 1 + bytes.Count(text[:min(int(syntax.Offset), len(text))], []byte("\n"))
			}
			p.refused = append(p.refused, key{})
			p.problems = append(p.problems, cluster.FileUnreadable.On(cluster.Object{Name: p.path}, fmt.Sprintf(
				"not JSON (%v): correct it; its last valid content stays in effect", err)).In(p.path, line))
			return
		}
		p.document(&document{text: text[start:decoder.InputOffset()], line: line, isJSON: true})
	}
}
