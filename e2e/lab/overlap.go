package lab

import (
	"slices"
	"time"
)

// Proven returns the moments at which two nodes held one VIP, whatever delays the network added. Violations go by the
// order of arrival, which on a busy machine is not always the order of sending.
func (w *ARPWatch) Proven() []Violation {
	var all []Violation
	for _, vip := range w.vips {
		all = append(all, proven(w.Utterances(vip), w.settle)...)
	}
	return all
}

// succession is a pair of replies of two nodes, of which the second was requested after the first had arrived.
// A node held the VIP at some moment between a request and its reply, so a succession proves that the VIP changed hands.
type succession struct{ first, second Utterance }

// proven finds two successions in opposite directions within less time than a VIP needs to move away and back.
func proven(said []Utterance, settle time.Duration) (found []Violation) {
	replies := slices.DeleteFunc(slices.Clone(said), func(u Utterance) bool { return !u.Answer })
	var recent []succession
	for i, reply := range replies {
		inWindow := func(u Utterance) bool { return reply.At.Sub(u.Asked) < settle }
		recent = slices.DeleteFunc(recent, func(s succession) bool { return !inWindow(s.first) })
		reported := false
		for j := i - 1; j >= 0 && reply.At.Sub(replies[j].At) < settle; j-- {
			other := replies[j]
			if other.Node == reply.Node || !other.At.Before(reply.Asked) || !inWindow(other) {
				continue
			}
			away := slices.IndexFunc(recent, func(s succession) bool { return s.first.Node == reply.Node && s.second.Node == other.Node })
			if away >= 0 && !reported {
				reported = true
				found = append(found, Violation{
					VIP: reply.VIP, Node: other.Node, Other: reply.Node, At: other.At, Within: reply.At.Sub(recent[away].first.Asked),
				})
			}
			recent = append(recent, succession{other, reply})
		}
	}
	return found
}
