package manifest

import (
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// These methods record what is wrong with a manifest as Problems, each with its file and line. Their parameter path is the
// object's place in its document: "", or "items[3]." in a List. p.path, in contrast, is the file's name. A key identifies an
// object by its kind, namespace and name.

// unreadable records a document that is not valid YAML.
func (p *parser) unreadable(d *document, err error) {
	p.addRefused(key{})     // the empty key says that the document could have been any object
	if p.countProblem("") { // true: there are too many to show
		return
	}
	// Look for the usual mistakes in the text first. If there is none, use the YAML library's error.
	line, cause := diagnoseText(d.text)
	if line == 0 {
		line, cause = locateYAMLError(d.text, err)
	}
	p.problems = append(p.problems, cluster.FileUnreadable.On(cluster.Object{Name: p.path},
		cause+"; its last valid content stays in effect").In(p.path, d.line+line-1))
}

// refuse records that the object k cannot be used, and adds a Problem that says why.
func (p *parser) refuse(d *document, path string, k key, field string, kind *cluster.ProblemKind, message string) {
	p.addRefused(k)
	p.problem(d, path, k, field, kind, message)
}

// addRefused records that the object k is in the file but cannot be used. It skips a key that equals the previous one, because
// a List may have millions of items that are not objects, all with the empty key.
func (p *parser) addRefused(k key) {
	if n := len(p.refused); n == 0 || p.refused[n-1] != k {
		p.refused = append(p.refused, k)
	}
}

// problem adds the Problem with its object, file and line.
func (p *parser) problem(d *document, path string, k key, field string, kind *cluster.ProblemKind, message string) {
	if p.countProblem(k.kind) {
		return
	}
	about := cluster.Object{Name: p.path}
	if k.name != "" && k.kind != "" {
		about = k.clusterObject()
	}
	if field == "[]" || field == "<nil>" || field == `""` { // ways in which an error may print an empty field path
		field = ""
	}
	line := d.lineOf(path + field)
	// If the document has a character that only looks like a space, that is the likely cause. Look on the problem's line first,
	// then in the whole document.
	cause := describeInvisible(d.textOfLine(line))
	if parsed := d.parsed(); cause == "" && parsed.fakeSpaceLine > 0 {
		line, cause = d.line+parsed.fakeSpaceLine-1, parsed.fakeSpaceHint
	}
	if cause != "" {
		message = cause + " (" + message + ")"
	}
	p.problems = append(p.problems, kind.OnField(about, field, message).In(p.path, line))
}

// countProblem counts a problem of an object of the kind, and reports whether it is beyond MostProblems and must be
// omitted.
func (p *parser) countProblem(kind string) bool {
	if _, known := apiVersions[kind]; !known {
		kind = "other object"
	}
	p.problemCount[kind]++
	return p.problemCount[kind] > MostProblems
}

// reportOmitted adds a Problem that says how many were omitted, for each kind.
func (p *parser) reportOmitted() {
	for kind, problems := range p.problemCount {
		if omitted := problems - MostProblems; omitted > 0 {
			p.problems = append(p.problems, cluster.ObjectInvalid.On(cluster.Object{Name: p.path}, fmt.Sprintf(
				"%d more problems of %ss are not shown: fix the listed ones first", omitted, kind)).In(p.path, 0))
		}
	}
}

// quotedField returns the field that a strict decoder's error names.
func quotedField(message string) string {
	if _, rest, ok := strings.Cut(message, `"`); ok {
		name, _, _ := strings.Cut(rest, `"`)
		return name
	}
	return ""
}
