package manifest

import (
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

func (p *parser) unreadable(d *document, err error) {
	p.refused = append(p.refused, key{})
	if p.enough("") {
		return
	}
	line, what := cause(d.text)
	if line == 0 {
		line, what = mistake(d.text, err)
	}
	p.problems = append(p.problems, cluster.Problem{
		Object: cluster.Object{Name: p.path}, File: p.path, Line: d.line + line - 1, Reason: cluster.Unreadable,
		Message: what + "; what was read from it before stays in force",
	})
}

func (p *parser) refuse(d *document, path string, k key, field string, reason cluster.Reason, message string) {
	p.refused = append(p.refused, k)
	p.problem(d, path, k, field, reason, message)
}

func (p *parser) problem(d *document, path string, k key, field string, reason cluster.Reason, message string) {
	if p.enough(k.kind) {
		return
	}
	about := cluster.Object{Name: p.path}
	if k.name != "" && k.kind != "" {
		about = k.about()
	}
	if field == "[]" || field == "<nil>" || field == `""` {
		field = ""
	}
	line := d.lineOf(path + field)
	what := unseen(d.at(line))
	if look := d.look(); what == "" && look.misplacedAt > 0 {
		line, what = d.line+look.misplacedAt-1, look.misplaced
	}
	if what != "" {
		message = what + " (" + message + ")"
	}
	p.problems = append(p.problems, cluster.Problem{
		Object: about, File: p.path, Line: line, Field: field, Reason: reason, Message: message,
	})
}

// enough counts a problem of an object of the kind, and says whether it is one too many to be named.
func (p *parser) enough(kind string) bool {
	if _, known := versions[kind]; !known {
		kind = "other object"
	}
	p.named[kind]++
	return p.named[kind] > MostNamed
}

// more says how many problems are not named.
func (p *parser) more() {
	for kind, problems := range p.named {
		if left := problems - MostNamed; left > 0 {
			p.problems = append(p.problems, cluster.Problem{
				Object: cluster.Object{Name: p.path}, File: p.path, Reason: cluster.Invalid,
				Message: fmt.Sprintf("%d more problems of %ss are not named: correct first those that are", left, kind),
			})
		}
	}
}

// quoted is the field that a strict decoder's error names.
func quoted(message string) string {
	if _, rest, ok := strings.Cut(message, `"`); ok {
		name, _, _ := strings.Cut(rest, `"`)
		return name
	}
	return ""
}
