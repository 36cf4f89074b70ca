package flows

import (
	"encoding/binary"
	"hash/maphash"
)

// keySet is a set of connections' keys that stores only their hashes. A new holder notes in it each connection that changes in
// the seconds after an election. Whole keys would take megabytes, which the garbage collector would have to scan at that busy
// time. Only about one in some billion sets of the maximum size has a collision.
type keySet struct {
	seed   maphash.Seed
	hashes map[uint64]struct{}
}

func newKeySet() *keySet { return &keySet{seed: maphash.MakeSeed(), hashes: map[uint64]struct{}{}} }

func (n *keySet) hash(k Key) uint64 {
	var b [37]byte
	src, dst := k.Src.As16(), k.Dst.As16()
	copy(b[:], src[:])
	copy(b[16:], dst[:])
	binary.NativeEndian.PutUint16(b[32:], k.SrcPort)
	binary.NativeEndian.PutUint16(b[34:], k.DstPort)
	b[36] = k.Protocol
	return maphash.Bytes(n.seed, b[:])
}

func (n *keySet) add(k Key) { n.hashes[n.hash(k)] = struct{}{} }

// has reports whether k is in the set. A nil set is empty.
func (n *keySet) has(k Key) bool {
	if n == nil {
		return false
	}
	_, is := n.hashes[n.hash(k)]
	return is
}
