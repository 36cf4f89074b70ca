package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// problems collects the Problems that the checks of this package find.
type problems []Problem

func (ps *problems) add(object Object, field string, kind *ProblemKind, format string, args ...any) {
	*ps = append(*ps, kind.OnField(object, field, fmt.Sprintf(format, args...)))
}

// note adds a Problem that may be intended, so that `sallyport check` prints it but does not fail.
func (ps *problems) note(object Object, field string, kind *ProblemKind, format string, args ...any) {
	ps.add(object, field, kind, format, args...)
	(*ps)[len(*ps)-1].Note = true
}

// SortProblems returns the problems sorted and without duplicates. Two problems that differ only in their Effect, as when an
// agent and a gateway report the same one, count as duplicates. The one with the greater Effect.Weight stays.
func SortProblems(ps []Problem) []Problem {
	slices.SortFunc(ps, func(a, b Problem) int {
		return cmp.Or(
			a.Object.compare(b.Object), strings.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line),
			strings.Compare(a.Field, b.Field), strings.Compare(string(a.Reason), string(b.Reason)), strings.Compare(a.Message, b.Message),
			b.Effect.Weight()-a.Effect.Weight(), cmp.Compare(b.Effect, a.Effect),
		)
	})
	return slices.CompactFunc(ps, func(a, b Problem) bool {
		a.Effect = b.Effect
		return a == b
	})
}

const annotation = "sallyport.dev/egress-routes"

// annotationField is the Field of a Problem about the annotation.
const annotationField = "metadata.annotations[" + annotation + "]"

func routeObject(name string) Object     { return Object{KindRoute, name} }
func namespaceObject(name string) Object { return Object{KindNamespace, name} }
func nodeObject(name string) Object      { return Object{KindNode, name} }
func podObject(p *Pod) Object            { return Object{KindPod, p.Namespace + "/" + p.Name} }
