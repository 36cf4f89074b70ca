package manifest

import (
	"bytes"

	yamlv3 "go.yaml.in/yaml/v3"
)

// aliasBytes returns how many bytes the document's aliases expand to, at most MostAliasBytes+1. A few aliases that repeat
// one long text, or each other, could take all memory.
func (d *document) aliasBytes() int {
	if bytes.IndexByte(d.text, '&') < 0 || bytes.IndexByte(d.text, '*') < 0 || d.parsed().root == nil {
		return 0
	}
	sizes := map[*yamlv3.Node]int{} // of the nodes with an anchor
	repeated := 0
	var size func(n *yamlv3.Node) int
	size = func(n *yamlv3.Node) int {
		if n.Kind == yamlv3.AliasNode {
			expandedSize := sizes[n.Alias] // 0 for an alias inside its own anchor, which the YAML decoder refuses later
			repeated = min(repeated+expandedSize, MostAliasBytes+1)
			return expandedSize
		}
		all := len(n.Value) + 1
		for _, c := range n.Content {
			all = min(all+size(c), MostAliasBytes+1)
		}
		if n.Anchor != "" {
			sizes[n] = all
		}
		return all
	}
	size(d.parsed().root)
	return repeated
}
