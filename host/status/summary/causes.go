// Package summary condenses a status to what fits on one screen: what is wrong, grouped by cause, and which gateway holds
// what. The commands and the status page share it, so that they give the same verdict.
package summary

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
)

// Fault is something that is wrong, ready for display. It comes from a problem, which an agent or gateway reports itself, or from
// a finding of the checks of `sallyport doctor`. Notes are displayed as Faults too. A note is like a problem, but it may be
// intended, or have its cause on another host.
type Fault struct {
	Subject string `json:"subject"` // the object, with its file, field or node
	Message string `json:"message"`
	Reason  string `json:"reason"` // a problem's reason, or a finding's check
	Name    string `json:"-"`      // the object's short name, for Cause.Similar
}

func (f Fault) String() string { return Tag(f.Reason) + f.Subject + ": " + f.Message }

// Tag formats a reason for the start of a line, so that users can look the reason up in the manual. It does not go at the end,
// which is often a command to copy.
func Tag(reason string) string {
	if reason == "" {
		return ""
	}
	return "[" + reason + "] "
}

// Faults returns everything that is wrong according to one program's status.
func Faults(s status.Status) []Fault { return append(Findings(s), Problems(s.Problems)...) }

// Problems converts problems.
func Problems(problems []cluster.Problem) (faults []Fault) {
	for _, p := range problems {
		faults = append(faults, Fault{Subject: strings.TrimSuffix(p.String(), ": "+p.Message), Message: p.Message, Reason: string(p.Reason), Name: p.Object.Name})
	}
	return faults
}

// Findings runs the doctor's checks on the programs' statuses, and returns the errors and warnings. It leaves out the
// programs' own Problems, and the checks that need to examine a host.
func Findings(programs ...status.Status) (faults []Fault) {
	var hosts []doctor.Host
	for _, s := range programs {
		hosts = append(hosts, check.FactsOfStatus(s))
	}
	for _, f := range doctor.Examine(hosts, nil).Findings {
		if f.Severity == doctor.Info {
			continue
		}
		where := ""
		if f.Where != "" && len(programs) > 1 {
			where = " on " + f.Where
		}
		faults = append(faults, Fault{Subject: f.Object.String() + where, Message: f.Found + ": " + f.Cure, Reason: f.Check, Name: f.Object.Name + where})
	}
	return faults
}

// NotesHeadline returns the headline for a status that has no problems, but notes too serious for a plain "No problems".
// Otherwise it returns "".
func NotesHeadline(notes []cluster.Problem) string {
	if len(notes) == 0 {
		return ""
	}
	switch worst := slices.MinFunc(notes, compareNotes); {
	case worst.Reason == cluster.ImpairedHolder:
		return "Another gateway has a problem that harms traffic:"
	case worst.Effect == cluster.Drop:
		return "No problems here, but some traffic gets no reply:"
	case worst.Effect == cluster.Bypass:
		return "No problems here, but some pods may use the node's IP:"
	}
	return ""
}

// Notes converts notes. Those that NotesHeadline announces come first, so that a shortened list still has them.
func Notes(notes []cluster.Problem) []Fault {
	return Problems(slices.SortedStableFunc(slices.Values(notes), compareNotes))
}

// compareNotes orders notes by their effect. A note about a fault of a VIP's holder (ImpairedHolder) comes first, because that
// fault may cause the others.
func compareNotes(a, b cluster.Problem) int {
	weight := func(n cluster.Problem) int {
		if n.Reason == cluster.ImpairedHolder {
			return cluster.Drop.Weight() + 1
		}
		return n.Effect.Weight()
	}
	return weight(b) - weight(a)
}

// Cause represents a group of faults whose messages differ only in the object's name, in addresses and in numbers. It embeds
// the first.
type Cause struct {
	Fault
	Similar string `json:"likewise,omitempty"` // counts the others, and names some
}

// Causes groups the faults, and keeps their order.
func Causes(faults []Fault) (causes []Cause) {
	for _, alike := range group(faults, Fault.pattern) {
		c := Cause{Fault: alike[0]}
		var names []string
		for _, f := range alike[1:] {
			names = append(names, f.Name)
		}
		if len(names) > 0 {
			c.Similar = fmt.Sprintf("and %d like it: %s", len(names), elide(condense(names), 3))
		}
		causes = append(causes, c)
	}
	return causes
}

// pattern returns the key by which faults are grouped: the reason, and the message without the object's name and without the
// words that have a digit.
func (f Fault) pattern() string {
	words := slices.DeleteFunc(strings.Fields(f.Message), func(word string) bool {
		return strings.ContainsAny(word, "0123456789") || strings.Trim(word, `,:;()"`) == f.Name
	})
	return f.Reason + " " + strings.Join(words, " ")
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
