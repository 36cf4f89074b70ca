// Package summary condenses a status to what fits on one screen: what is wrong, grouped by cause, and which gateway holds
// what. The commands and the status page share it, so that they give the same verdict.
package summary

import (
	"fmt"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// Tag formats a problem's reason and code for the start of a line, so that users can look them up in the manual. They do not go
// at the end, which is often a command to copy.
func Tag(reason cluster.Reason, code cluster.Code) (tag string) {
	for _, word := range []string{string(reason), string(code)} {
		if word != "" {
			tag += "[" + word + "] "
		}
	}
	return tag
}

// Line formats a problem or a note for a list.
func Line(p cluster.Problem) string { return Tag(p.Reason, p.Code) + p.String() }

// Problems returns everything that is wrong according to one program's status.
func Problems(s status.Status) []cluster.Problem { return append(Findings(s), s.Problems...) }

// Findings runs the doctor's checks on the programs' statuses, and returns the errors and warnings. It leaves out the
// programs' own Problems, and the checks that need to examine a host.
func Findings(programs ...status.Status) (found []cluster.Problem) {
	var hosts []doctor.Host
	for _, s := range programs {
		hosts = append(hosts, check.FactsOfStatus(s))
	}
	for _, p := range doctor.Problems(hosts) {
		if p.Where != "" && len(programs) > 1 {
			p.Object.Name += " on " + p.Where
		}
		if p.Severity() != cluster.Info {
			found = append(found, p.Problem)
		}
	}
	return cluster.SortProblems(found)
}

// NotesHeadline returns the headline for a status that has no problems, but notes too serious for a plain "No problems".
// Otherwise it returns "".
func NotesHeadline(notes []cluster.Problem) string {
	notes = slices.DeleteFunc(slices.Clone(notes), func(n cluster.Problem) bool { return n.Effect.Weight() == 0 })
	if len(notes) == 0 {
		return ""
	}
	switch worst := slices.MinFunc(notes, cluster.ByUrgency); {
	case worst.Reason == cluster.ImpairedHolder:
		return "Another gateway has a problem that harms traffic:"
	case worst.Effect == cluster.Drop:
		return "No problems here, but some traffic gets no reply:"
	case worst.Effect == cluster.Bypass:
		return "No problems here, but some pods may use the node's IP:"
	}
	return ""
}

// Cause stands for the problems of one kind. It has the text of the first.
type Cause struct {
	Subject string         `json:"subject"` // the object, with its file, field or node
	Message string         `json:"message"`
	Reason  cluster.Reason `json:"reason"`
	Code    cluster.Code   `json:"code,omitempty"`
	Similar string         `json:"likewise,omitempty"` // counts the others, and names some
}

func (c Cause) String() string { return Tag(c.Reason, c.Code) + c.Subject + ": " + c.Message }

// Causes groups the problems by their kind, the most urgent first.
func Causes(problems []cluster.Problem) (causes []Cause) {
	for _, alike := range group(slices.SortedStableFunc(slices.Values(problems), cluster.ByUrgency), causeOf) {
		first := alike[0]
		c := Cause{Subject: first.Subject(), Message: first.Message, Reason: first.Reason, Code: first.Code}
		var names []string
		for _, p := range alike[1:] {
			names = append(names, p.Object.Name)
		}
		if len(names) > 0 {
			c.Similar = fmt.Sprintf("and %d like it: %s", len(names), elide(condense(names), 3))
		}
		causes = append(causes, c)
	}
	return causes
}

// causeOf returns what the problems of one cause have in common.
func causeOf(p cluster.Problem) cluster.Problem {
	if kind, known := p.Code.Kind(); !known || kind.OwnCause {
		return p
	}
	return cluster.Problem{Code: p.Code}
}

// group returns the items that share a key, in the order of each key's first item.
func group[T any, K comparable](items []T, key func(T) K) (groups [][]T) {
	index := map[K]int{}
	for _, item := range items {
		k := key(item)
		if _, known := index[k]; !known {
			index[k] = len(groups)
			groups = append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], item)
	}
	return groups
}
