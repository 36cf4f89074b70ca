package nft

import (
	"slices"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// maxCompareBytes is the most bytes that the kernel compares in one expression.
const maxCompareBytes = 16

// matchQueryName returns the payload matches that compare the query name (QNAME) of a DNS message with q. The mask 0xdf
// clears the bit in which upper and lower case differ, so any letter case matches.
func matchQueryName(q netfilter.QueryName) (matches wire.Statement) {
	at := q.At
	for part := range slices.Chunk(q.Wire(), maxCompareBytes) {
		mask := make([]byte, len(part))
		for i, b := range part {
			// A label's length byte is 63 at most, so it cannot be mistaken for a letter.
			if mask[i] = 0xff; 'a' <= b && b <= 'z' {
				mask[i] = 0xdf
			}
			part[i] &= mask[i]
		}
		matches = append(matches, compareAt(at, mask, part)...)
		at += len(part)
	}
	return matches
}

// compareAt compares the bytes at an offset of the transport header with value, under mask. A read cannot begin after
// wire.MaxOffset, so it begins there, and the mask hides the bytes in between. The last three bytes of the longest names are
// beyond its reach, and match anything.
func compareAt(offset int, mask, value []byte) wire.Statement {
	hidden := max(0, offset-wire.MaxOffset)
	if hidden >= maxCompareBytes {
		return nil
	}
	size := min(hidden+len(value), maxCompareBytes)
	shifted := func(b []byte) string { return string(append(make([]byte, hidden), b...)[:size]) }
	return wire.Transport(offset-hidden, size).Masked(shifted(mask)).Is(shifted(value))
}
