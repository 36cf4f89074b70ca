package cluster

import (
	"cmp"
	"maps"
	"slices"
)

// Code identifies a ProblemKind. Operators silence alerts by it, so a released code keeps its meaning.
type Code string

// ProblemKind declares one kind of Problem. Severity, order, grouping, the election's faults and the entry in
// docs/reference/problems.md all follow from it, so that no tool has to guess them from a message.
//
// The declarations are in the files kinds_*.go, because the commands need those of all daemons.
type ProblemKind struct {
	Code Code
	// Reason is "" for a kind that only a check of `sallyport doctor` finds. Its problems have the check's name as their reason.
	Reason Reason
	// Effect is what happens to traffic; "": nothing. A kind with a Fault also drops traffic while its gateway holds the VIP.
	Effect Effect
	// Fault is what the problem counts as in the election, so that VIPs move to a gateway without it; 0: it moves no VIP. The
	// code that finds the problem may leave out faults for which it has no evidence yet.
	Fault Faults
	Total bool // the Fault stops all of a VIP's traffic
	// Severity is set only if it differs from the rule in Problem.Severity.
	Severity     Severity
	Check        string // the check under which `sallyport doctor` lists it; "": "problems"
	CausesOthers bool   // it is listed first, because other problems often follow from it
	OwnCause     bool   // each problem has a cause of its own, so a summary does not show one for all
	Meaning      string // for the manual
	// Fix says what to do. Only a kind that is reported with Advise, or whose Fix is read by name, has one. For all other kinds,
	// the code that finds the problem writes the fix into the message.
	Fix string
}

// Severity says how urgent a Problem is.
type Severity string

// Severities.
const (
	Error   Severity = "error"   // something does not work
	Warning Severity = "warning" // something may not work, now or at the next failure
	Info    Severity = "info"    // worth knowing
)

// Compare orders severities, the most urgent first.
func (s Severity) Compare(other Severity) int {
	order := []Severity{Error, Warning, Info}
	return slices.Index(order, s) - slices.Index(order, other)
}

var declared = map[Code]*ProblemKind{}

func declare(k ProblemKind) *ProblemKind {
	if declared[k.Code] != nil {
		panic("two kinds of problem have the code " + k.Code)
	}
	declared[k.Code] = &k
	return &k
}

// ProblemKinds returns all kinds, sorted by their codes.
func ProblemKinds() []*ProblemKind {
	return slices.SortedFunc(maps.Values(declared), func(a, b *ProblemKind) int { return cmp.Compare(a.Code, b.Code) })
}

// Kind returns the code's declaration. For a code of another release it returns a zero kind, and false.
func (c Code) Kind() (_ ProblemKind, known bool) {
	if k := declared[c]; k != nil {
		return *k, true
	}
	return ProblemKind{}, false
}

// On returns a problem of the object. The message says what is wrong, and what to do. A Fault harms all VIPs, unless
// Problem.Harming limits it.
func (k *ProblemKind) On(object Object, message string) Problem {
	return k.OnField(object, "", message)
}

// OnField is like On, for one field or flag of the object.
func (k *ProblemKind) OnField(object Object, field, message string) Problem {
	return Problem{
		Object: object, Field: field, Message: message,
		Code: k.Code, Reason: cmp.Or(k.Reason, Reason(k.Check)), Effect: cmp.Or(k.Effect, NoEffect),
		Harm: Harm{Fault: k.Fault, Total: k.Total},
	}
}

// Advise returns a problem whose message is what was found, followed by the kind's Fix. Call it on the kind's own name, and not
// on a variable, so that a test can check that the kind has a Fix.
func (k *ProblemKind) Advise(object Object, found string) Problem {
	return k.On(object, found).WithFix(k.Fix)
}

// Is reports whether the problem is of the kind.
func (p Problem) Is(k *ProblemKind) bool { return p.Code == k.Code }

// Severity is that of the problem's kind, if it declares one. Otherwise a problem is an Error if it affects traffic, or if
// something is unreadable, which may hide any other problem.
func (p Problem) Severity() Severity {
	if k, _ := p.Code.Kind(); k.Severity != "" {
		return k.Severity
	}
	if p.Effect.Weight() > 0 || p.Reason == Unreadable {
		return Error
	}
	return Warning
}

// ByUrgency orders problems for display: those that cause others, then by their effect on traffic, then by severity.
func ByUrgency(a, b Problem) int {
	weight := func(p Problem) int {
		if k, _ := p.Code.Kind(); k.CausesOthers {
			return Drop.Weight() + 1
		}
		return p.Effect.Weight()
	}
	return cmp.Or(weight(b)-weight(a), a.Severity().Compare(b.Severity()))
}
