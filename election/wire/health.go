package wire

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

// The sender's health in an Offer or an Accept is sent twice. It has a field among the hints, which has room for new kinds of
// fault. Release 0.8.0 does not read that, so the lower 32 bits of the faults are also packed into the entry's Duration.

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

func packHealth(h election.Health) time.Duration {
	packed := time.Duration(uint32(h.Faults)) << 1
	if h.Recovering {
		packed |= 1
	}
	return packed
}

func unpackHealth(packed time.Duration) election.Health {
	return election.Health{Faults: cluster.Faults(uint32(packed >> 1)), Recovering: packed&1 != 0}
}

// hintsOf returns the message's hints, with the Health of its entries.
func hintsOf(msg election.Message) hints {
	h := hints{Hints: msg.Hints}
	for i, e := range msg.Entries {
		if e.Health != (election.Health{}) {
			h.Health = append(h.Health, entryHealth{e.Health, i})
		}
	}
	return h
}

// readHealth replaces the packed Health of the entries by that in the hints, if they have it.
func readHealth(entries []election.Entry, hinted []entryHealth) {
	for i, e := range entries {
		at := slices.IndexFunc(hinted, func(h entryHealth) bool { return h.Index == i })
		if at >= 0 && hasHealth(e) {
			entries[i].Health = hinted[at].Health
		}
	}
}
