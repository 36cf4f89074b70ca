package manifest

import (
	"bytes"
	"slices"
	"strconv"
	"strings"

	yamlv3 "go.yaml.in/yaml/v3"
)

// document is one YAML or JSON document of a file. line is where it begins.
type document struct {
	text   []byte
	line   int
	isJSON bool
	cache  *parsedDocument
}

// parsedDocument caches what is needed to locate a problem in a document, which may have thousands of problems.
type parsedDocument struct {
	root  *yamlv3.Node // nil: it cannot be parsed
	lines [][]byte
	// The line of the first character that only looks like a space, such as a no-break space, and the message about it.
	fakeSpaceLine int
	fakeSpaceHint string
}

func (d *document) tooLarge() bool { return len(d.text) > MostDocument }

func (d *document) parsed() *parsedDocument {
	if d.cache == nil {
		if d.tooLarge() {
			return &parsedDocument{}
		}
		d.cache = &parsedDocument{lines: slices.Collect(bytes.Lines(d.text))}
		d.cache.fakeSpaceLine, d.cache.fakeSpaceHint = findFakeSpace(d.text)
		var root yamlv3.Node
		if err := yamlv3.Unmarshal(d.text, &root); err == nil && len(root.Content) > 0 {
			d.cache.root = root.Content[0]
		}
	}
	return d.cache
}

// textOfLine returns a line by its number in the file, or nil if it is outside the document.
func (d *document) textOfLine(line int) []byte {
	if lines := d.parsed().lines; d.line <= line && line < d.line+len(lines) {
		return lines[line-d.line]
	}
	return nil
}

// lineOf returns the line in the file of a field such as spec.ports[0].port, or of its nearest parent that exists.
func (d *document) lineOf(path string) int {
	node := d.parsed().root
	if node == nil {
		return d.line
	}
	line := node.Line
	for path != "" {
		var step string
		if path[0] == '[' {
			step, path, _ = strings.Cut(path[1:], "]")
		} else {
			end := strings.IndexAny(path, ".[")
			if end < 0 {
				end = len(path)
			}
			step, path = path[:end], path[end:]
		}
		path = strings.TrimPrefix(path, ".")
		var at int
		if node, at = child(node, step); node == nil {
			break
		}
		line = at
	}
	return d.line + line - 1
}

// child returns a node's child by key or index, and the line of its key.
func child(n *yamlv3.Node, step string) (*yamlv3.Node, int) {
	if n.Kind == yamlv3.AliasNode {
		n = n.Alias
	}
	switch n.Kind {
	case yamlv3.MappingNode:
		for i := 0; i+1 < len(n.Content); i += 2 {
			if n.Content[i].Value == step {
				return n.Content[i+1], n.Content[i].Line
			}
		}
	case yamlv3.SequenceNode:
		if i, err := strconv.Atoi(step); err == nil && 0 <= i && i < len(n.Content) {
			return n.Content[i], n.Content[i].Line
		}
	}
	return nil, 0
}
