package tcx

import (
	"crypto/rand"
	"encoding/binary"
)

// seal is the random key of a checksum over a BPF map entry's key and value. The programs use that checksum to verify that a
// value belongs to the key they looked up. That is needed because the kernel may reuse a map element for another key while a
// program still reads it (see seal.h).
type seal uint64

// The programs also write a seal's low 11 bits to the tc_index of the packets that they send, to recognise them later (OURS in
// tunnel.h). If an agent and a gateway share a kernel, each one's packets reach the other with that value still set. So their
// seals must differ, and one bit ensures that.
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

// of returns the checksum of the map key k and the bytes of its value. The length of value must be a multiple of eight.
func (s seal) of(k key, value []byte) (sum uint64) {
	for words := append(binaryOf(k), value...); len(words) > 0; words = words[8:] {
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
