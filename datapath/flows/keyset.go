package flows

import (
	"encoding/binary"
	"hash/maphash"
)

// keySet is a set of connections' keys that stores only their hashes. It is the type of Log.touched: the connections that have
// changed since this gateway became the holder, which the merge of a standby's table must not overwrite (adopt.go).
//
// Whole keys would take megabytes, which the garbage collector would have to scan in the busy seconds after an election. With
// the maximum of maxTouched keys, the chance of any hash collision is about one in eight billion.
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
