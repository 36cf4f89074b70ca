package summary

import (
	"strings"

	"github.com/sallyport/sallyport/host/doctor"
)

// Diagnosis represents a group of `sallyport doctor`'s findings that differ only in their object and their node. It embeds the
// first.
type Diagnosis struct {
	doctor.Finding
	Also string // the others' objects and nodes
}

// Diagnoses groups a report's findings. It leaves out those that another finding explains.
func Diagnoses(r doctor.Report) (all []Diagnosis) {
	withoutPlace := func(f doctor.Finding) doctor.Finding {
		f.Found = strings.ReplaceAll(f.Found, f.Object.String(), "")
		f.Object.Name = ""
		f.Where = ""
		return f
	}
	for _, alike := range group(r.RootFindings(), withoutPlace) {
		var places []string
		for _, ofNode := range group(alike[1:], func(f doctor.Finding) string { return f.Where }) {
			var names []string
			for _, f := range ofNode {
				names = append(names, f.Object.Name)
			}
			// Addresses are merged into ranges, and a long list is cut short.
			place := elide(condense(names), mostRanges)
			if node := ofNode[0].Where; node != "" {
				place += " on " + node
			}
			places = append(places, place)
		}
		all = append(all, Diagnosis{Finding: alike[0], Also: strings.Join(places, "; ")})
	}
	return all
}
