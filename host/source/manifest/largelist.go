package manifest

import (
	"bytes"
	"encoding/json"
	"iter"
	"regexp"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"
)

// largeList splits a Kubernetes List that is too large to parse as a whole. It returns each item as a document of its own. For
// any other document, items is nil. `kubectl get` prints all objects of a cluster as one List, in YAML or JSON, and with its
// kind last.
func (d *document) largeList() (list metav1.TypeMeta, items iter.Seq[*document]) {
	if !d.tooLarge() {
		return list, nil
	}
	var head struct {
		metav1.TypeMeta
		Items *skipped `json:"items"`
	}
	if body := d.withoutPreamble(); json.Unmarshal(body.text, &head) == nil { // JSON is also YAML
		if head.Items != nil {
			items = body.jsonItems()
		}
	} else if start, end, indent := findItems(d.text); end > start && len(d.text)-(end-start) <= MostDocument {
		// The text is YAML. Cut the items out and parse only the rest, to learn the kind. The rest must obey the limits on a
		// document's size and on the expansion of its aliases, and must not have a second key "items".
		rest := &document{text: slices.Concat(d.text[:start], d.text[end:])}
		if rest.aliasBytes() <= MostAliasBytes && yaml.Unmarshal(rest.text, &head) == nil && head.Items == nil {
			items = yamlItems(d.text[start:end], d.line+bytes.Count(d.text[:start], []byte("\n")), indent)
		}
	}
	if !strings.HasSuffix(head.Kind, "List") {
		return list, nil
	}
	return head.TypeMeta, items
}

// preamble matches the marker and the comments before a document's content.
var preamble = regexp.MustCompile(`\A(?:---|\s|#.*)*`)

func (d *document) withoutPreamble() *document {
	skipped := preamble.Find(d.text)
	return &document{text: d.text[len(skipped):], line: d.line + bytes.Count(skipped, []byte("\n"))}
}

// documents returns the documents of a text, with each large List replaced by its items.
func documents(text []byte) (all []*document) {
	for _, d := range split(text) {
		if _, items := d.largeList(); items != nil {
			all = slices.AppendSeq(all, items)
		} else {
			all = append(all, d)
		}
	}
	return all
}

// skipped takes any JSON value, and keeps nothing of it.
type skipped struct{}

func (*skipped) UnmarshalJSON([]byte) error { return nil }

// jsonItems returns the items of a valid JSON object, or nil if they are not an array.
func (d *document) jsonItems() iter.Seq[*document] {
	decoder := json.NewDecoder(bytes.NewReader(d.text))
	_, err := decoder.Token() // {
	for err == nil {
		if name, _ := decoder.Token(); name == "items" { // if Token fails, the Decode below returns the same error
			break
		}
		err = decoder.Decode(new(skipped))
	}
	if open, _ := decoder.Token(); open != json.Delim('[') {
		return nil
	}
	return func(yield func(*document) bool) {
		line, counted := d.line, 0
		for decoder.More() {
			var raw json.RawMessage
			if decoder.Decode(&raw) != nil {
				return
			}
			start := int(decoder.InputOffset()) - len(raw)
			line += bytes.Count(d.text[counted:start], []byte("\n"))
			counted = start
			if !yield(&document{text: raw, line: line, isJSON: true}) {
				return
			}
		}
	}
}

var itemsKey = regexp.MustCompile(`^items:(\s+#.*)?\s*$`)

// findItems returns where the block sequence under the top-level key items is, and the indentation of its dashes.
// end is not after start if there is no such sequence.
func findItems(text []byte) (start, end, indent int) {
	at := 0
	indent = -1
	for line := range bytes.Lines(text) {
		at += len(line)
		depth := len(line) - len(bytes.TrimLeft(line, " "))
		switch {
		case start == 0:
			if depth == 0 && itemsKey.Match(line) {
				start = at
			}
		case isComment(line):
		case indent < 0 && beginsItem(line, depth):
			indent = depth
			start = at - len(line)
			end = at
		case indent >= 0 && (depth > indent || beginsItem(line, indent)):
			end = at
		default:
			return start, end, indent
		}
	}
	return start, end, indent
}

// isComment reports whether the line has only white space or a comment.
func isComment(line []byte) bool {
	line = bytes.TrimSpace(line)
	return len(line) == 0 || line[0] == '#'
}

func beginsItem(line []byte, indent int) bool {
	rest := bytes.TrimLeft(line, " ")
	return len(line)-len(rest) == indent && isMarker(rest, "-")
}

// yamlItems returns the items of a block sequence, each as a document in which a space replaces the dash. line is the number of
// the sequence's first line in the file.
func yamlItems(sequence []byte, line, indent int) iter.Seq[*document] {
	return func(yield func(*document) bool) {
		var item *document
		for text := range bytes.Lines(sequence) {
			if beginsItem(text, indent) {
				if item != nil && !yield(item) {
					return
				}
				item = &document{text: bytes.Replace(text, []byte("-"), []byte(" "), 1), line: line}
			} else {
				item.text = append(item.text, text...)
			}
			line++
		}
		yield(item)
	}
}
