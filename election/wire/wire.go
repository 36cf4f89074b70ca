// Package wire encodes and decodes the election's messages in CBOR (RFC 8949). It refuses any message that this version
// does not understand completely: acting on a part of a vote could lead to two holders. The one exception is the CBOR map key
// 12, in which later releases may add hints.
package wire

import (
	"fmt"
	"math"
	"slices"

	"github.com/fxamacker/cbor/v2"

	"github.com/sallyport/sallyport/election"
)

// MaxSize is the largest size of a message in bytes. The messages of an election.Machine stay far below it.
const MaxSize = 64 << 10

var (
	encoding = must(cbor.EncOptions{Sort: cbor.SortCoreDeterministic, ShortestFloat: cbor.ShortestFloat16}.EncMode())
	decoding = must(cbor.DecOptions{
		DupMapKey: cbor.DupMapKeyEnforcedAPF, IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField, UTF8: cbor.UTF8RejectInvalid,
		MaxNestedLevels: 4, MaxArrayElements: 256, MaxMapPairs: 16,
	}.DecMode())
)

func must[T any](mode T, err error) T {
	if err != nil {
		panic(err) // the options are constants
	}
	return mode
}

// Encode returns the bytes of a message. Equal messages give equal bytes.
func Encode(msg election.Message) ([]byte, error) {
	entries := make([]entry, len(msg.Entries))
	for i, e := range msg.Entries {
		entries[i] = packEntry(e)
	}
	data, err := encoding.Marshal(struct {
		election.Message

		Entries []entry `cbor:"7,keyasint,omitempty"`
		Hints   hints   `cbor:"12,keyasint,omitzero"`
	}{msg, entries, hintsOf(msg)})
	if err != nil {
		return nil, fmt.Errorf("encode election message of %s: %w", msg.From, err)
	}
	return data, nil
}

// Decode parses a message. It refuses one that is malformed, too large, or has impossible values.
func Decode(data []byte) (election.Message, error) {
	if len(data) > MaxSize {
		return election.Message{}, fmt.Errorf("decode election message: %d bytes are more than %d", len(data), MaxSize)
	}
	var read struct {
		election.Message

		Entries []entry `cbor:"7,keyasint"`
		// Hints is decoded apart, because unknown hints must not fail the decoding.
		Hints cbor.RawMessage `cbor:"12,keyasint"`
	}
	if err := decoding.Unmarshal(data, &read); err != nil {
		return election.Message{}, fmt.Errorf("decode election message: %w", err)
	}
	msg := read.Message
	var h hints
	if len(read.Hints) > 0 {
		_ = cbor.Unmarshal(read.Hints, &h) // a hint that cannot be read stays zero
	}
	msg.Hints = h.Hints
	if err := check(msg, read.Entries); err != nil {
		return election.Message{}, fmt.Errorf("decode election message of %q: %w", msg.From, err)
	}
	msg.Entries = slices.Grow(msg.Entries, len(read.Entries))
	for _, e := range read.Entries {
		msg.Entries = append(msg.Entries, e.unpack())
	}
	readHealth(msg.Entries, h.Health)
	return msg, nil
}

func check(msg election.Message, entries []entry) error {
	t := msg.Timing
	switch {
	case !isName(msg.From):
		return fmt.Errorf("sender's name has %d bytes", len(msg.From))
	case msg.Incarnation == 0:
		return fmt.Errorf("incarnation is zero")
	case msg.Replicas < 1 || msg.Replicas > election.MaxReplicas:
		return fmt.Errorf("replicas is %d", msg.Replicas)
	case min(t.Lease, t.Heartbeat, t.Margin, t.Spread) < 0 || math.IsNaN(t.Drift) || math.IsInf(t.Drift, 0):
		return fmt.Errorf("timing is %v", t)
	case len(msg.Voters) > election.MaxReplicas:
		return fmt.Errorf("%d voters", len(msg.Voters))
	case len(msg.VIPs) > election.MaxVIPs:
		return fmt.Errorf("%d VIPs", len(msg.VIPs))
	case msg.TotalVIPs < 0 || msg.TotalVIPs > MaxSize:
		return fmt.Errorf("%d VIPs in all", msg.TotalVIPs)
	case max(len(msg.Own), len(msg.Floating)) > election.MaxVIPs:
		return fmt.Errorf("%d VIPs that are its host's own", len(msg.Own)+len(msg.Floating))
	case len(entries) > election.MaxEntries:
		return fmt.Errorf("%d entries", len(entries))
	}
	for _, id := range msg.Voters {
		if !isName(id) {
			return fmt.Errorf("voter's name has %d bytes", len(id))
		}
	}
	for _, vips := range [...][]string{msg.VIPs, msg.Own, msg.Floating} {
		if i := slices.IndexFunc(vips, func(vip string) bool { return !isName(vip) }); i >= 0 {
			return fmt.Errorf("VIP has %d bytes", len(vips[i]))
		}
	}
	for i, e := range entries {
		if !e.isValid() {
			return fmt.Errorf("entry %d is %+v", i, e)
		}
	}
	return nil
}

func isName(s string) bool { return s != "" && len(s) <= election.MaxName }
