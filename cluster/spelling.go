package cluster

import (
	"maps"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/spelling"
)

// Pods and Namespaces name their routes in the annotation sallyport.dev/egress-routes. This file detects typos in its key and
// in the routes' names, and suggests the correct spelling.

// mostSuggestions limits the unknown names that are compared with every route, because anybody who can annotate a pod can
// create any number of them.
const mostSuggestions = 32

// MisspeltKey returns the key that is probably a typo of sallyport.dev/egress-routes, the first in sorted order if there are
// several. It returns "" if there is none, or if the right key is present too.
func MisspeltKey(annotations map[string]string) (found string) {
	if _, right := annotations[annotation]; right {
		return ""
	}
	for key := range annotations {
		if (found == "" || key < found) && resemblesAnnotation(strings.ToLower(key)) {
			found = key
		}
	}
	return found
}

// resemblesAnnotation reports whether the key is close to the annotation's. The parts before and after the slash must both be
// close, because other software may have a key with the same name under its own prefix.
func resemblesAnnotation(key string) bool {
	prefix, name, _ := strings.Cut(key, "/")
	product, _, _ := strings.Cut(prefix, ".")
	return spelling.Nearest(product, []string{"sallyport"}) != "" && spelling.Nearest(name, []string{"egress-routes", "egress", "routes"}) != ""
}

// reportMisspeltKey adds a Problem with the effect Drop: the pods' traffic out of the cluster is dropped (HoldRouteless).
func (s *selection) reportMisspeltKey(object Object, key string) {
	s.found.add(object, "metadata.annotations["+key+"]", AnnotationMisspelt,
		"this key is unknown, and selects no route: did you mean %s?", annotation)
}

// reportLabel is called for an object that has sallyport.dev/egress-routes as a label, but not as an annotation. It reports
// that mistake, unless a route really selects by that label.
func (s *selection) reportLabel(object Object) {
	selectsByIt := func(m matcher) bool {
		return slices.ContainsFunc(m.labels, func(l label) bool { return l.key == annotation }) ||
			slices.ContainsFunc(m.expressions, func(r Requirement) bool { return r.Key == annotation })
	}
	// s.podLabelKeys are the label keys of all podSelectors, and s.admits are the namespaceSelectors.
	if !slices.Contains(s.podLabelKeys, annotation) && !slices.ContainsFunc(s.admits, selectsByIt) {
		s.found.add(object, "metadata.labels["+annotation+"]", AnnotationAsLabel,
			"this label selects no route: move it to metadata.annotations")
	}
}

// mention is an annotation that names a missing route.
type mention struct {
	problem   int // index into selection.found
	namespace string
}

// suggestRoutes adds the likely spelling to the Problems about unknown routes, but only if the annotated object's namespace may
// use the suggested route. The names of other teams' routes are not revealed.
func (s *selection) suggestRoutes() {
	if len(s.missingRouteMentions) == 0 {
		return
	}
	routes := slices.Sorted(maps.Keys(s.byName))
	names := slices.Sorted(maps.Keys(s.missingRouteMentions))
	for _, name := range names[:min(len(names), mostSuggestions)] {
		if meant := spelling.Nearest(strings.ToLower(name), routes); meant != "" {
			for _, m := range s.missingRouteMentions[name] {
				if s.admitted(s.namespace(m.namespace), s.byName[meant]) {
					(*s.found)[m.problem].Message += " (did you mean " + meant + "?)"
				}
			}
		}
	}
}
