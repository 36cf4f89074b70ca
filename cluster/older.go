package cluster

import "strings"

// Programs of 0.4.0 and earlier state no Effect. This file has all guesses about their answers.

// EffectOfProblem returns the Effect of a problem in a program's answer.
func EffectOfProblem(p Problem) Effect {
	ofHost := p.Object.Kind == KindSysctl || (p.Object.Kind == KindInterface && p.Field == "")
	switch {
	case p.Effect != "":
		return p.Effect
	case p.Reason == NoAgent:
		return Bypass
	case p.Reason == UnknownVIP,
		p.Reason == Misconfigured && ofHost,
		p.Reason == Duplicate && p.Object.Kind == KindVIP,
		p.Reason == UnknownNode && p.Object.Kind == KindNode:
		return Drop
	}
	return NoEffect
}

// EffectOfNote returns the Effect of a note in a program's answer.
func EffectOfNote(n Problem) Effect {
	switch {
	case n.Effect != "":
		return n.Effect
	case n.Reason == ImpairedHolder, n.Reason == Unanswered:
		return Drop
	case n.Reason == Misconfigured:
		return Bypass
	}
	return NoEffect
}

// RepeatsDropCount reports whether a problem of the host's firewall repeats a count of dropped packets, which an older
// release sends to the doctor twice.
func RepeatsDropCount(p Problem) bool {
	return p.Effect == "" && strings.HasPrefix(p.Message, "dropped ")
}
