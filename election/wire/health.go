package wire

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

// The sender's health in an Offer or an Accept is sent twice. It has a field among the hints, which has room for new kinds of
// fault. Release 0.8.0 does not read that, so the lower 32 bits of the faults are also packed into the entry's Wait.

// hints is the value of the key 12.
type hints struct {
	election.Hints

	Health []entryHealth `cbor:"3,keyasint,omitempty"`
}

// entryHealth is the Health of the entry with that index. A map by index would exceed the pairs that a decoder allows.
type entryHealth struct {
	election.Health

	Index int `cbor:"0,keyasint"`
}

func hasHealth(e election.Entry) bool { return e.Kind == election.Offer || e.Kind == election.Accept }

// withHealth returns the value to encode for the message.
func withHealth(msg election.Message) any {
	if !slices.ContainsFunc(msg.Entries, func(e election.Entry) bool { return e.Health != election.Health{} }) {
		return msg
	}
	h := hints{Hints: msg.Hints}
	msg.Entries = slices.Clone(msg.Entries)
	for i, e := range msg.Entries {
		if e.Health == (election.Health{}) {
			continue
		}
		h.Health = append(h.Health, entryHealth{e.Health, i})
		msg.Entries[i].Wait = time.Duration(uint32(e.Health.Faults)) << 1
		if e.Health.Recovering {
			msg.Entries[i].Wait |= 1
		}
	}
	return struct {
		election.Message

		Hints hints `cbor:"12,keyasint"`
	}{msg, h}
}

// readHealth sets the Health of the entries from the hints or, if they lack it, from Wait.
func readHealth(entries []election.Entry, named []entryHealth) {
	for i, e := range entries {
		if !hasHealth(e) {
			continue
		}
		health := election.Health{Faults: cluster.Faults(uint32(e.Wait >> 1)), Recovering: e.Wait&1 != 0}
		if at := slices.IndexFunc(named, func(h entryHealth) bool { return h.Index == i }); at >= 0 {
			health = named[at].Health
		}
		entries[i].Health = health
		entries[i].Wait = 0
	}
}
