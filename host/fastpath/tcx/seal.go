package tcx

import (
	"crypto/rand"
	"encoding/binary"
)

// seal is the random key of a checksum over a BPF map entry's key and value. The programs use that checksum to verify that a
// value belongs to the key they looked up. seal.h says why.
type seal uint64

// A seal's low 16 bits are also the tc_index by which programs recognise the packets that they have sent (OURS in
// tunnel.h). An agent's packets reach a gateway with that value if both share a kernel, and vice versa. So one bit tells
// their seals apart.
const (
	ofAgent   seal = 0
	ofGateway seal = 1 << 1
)

// newSeal returns a random seal of an agent or of a gateway.
func newSeal(owner seal) seal {
	var b [8]byte
	_, _ = rand.Read(b[:])                               // never fails
	random := seal(binary.NativeEndian.Uint64(b[:]) | 1) // odd, so that multiplying loses no bits
	return random&^ofGateway | owner
}

// of returns the checksum of the map key k and the value bytes what. The length of what must be a multiple of eight.
func (s seal) of(k key, what []byte) (sum uint64) {
	for words := append(binaryOf(k), what...); len(words) > 0; words = words[8:] {
		sum = (sum + binary.NativeEndian.Uint64(words)) * uint64(s)
	}
	return sum
}

// binaryOf returns a key or a value as the kernel stores it.
func binaryOf(v any) []byte {
	b, err := binary.Append(nil, binary.NativeEndian, v)
	if err != nil {
		panic(err) // v has no fixed size
	}
	return b
}
