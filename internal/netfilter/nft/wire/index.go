package wire

import (
	"encoding/binary"
	"math"
)

// nft lists an index in a set as the interface's name, and refuses a whole saved ruleset once such an interface is gone. So the
// keys of sets have one more bit than the index. No interface has such an index, and nft lists it as a number.
const keyBit = 1 << 30

// InKey is the input interface, as a key of IndexType.
var InKey = InIndex.Bits(Native(math.MaxUint32), Native(keyBit))

// IndexKey returns the raw key that InKey has for the interface with that index.
func IndexKey(index int) string { return Native(uint32(index) ^ keyBit) }

// IndexOf returns the index in a raw key of four bytes.
func IndexOf(key string) int { return int(binary.NativeEndian.Uint32([]byte(key)) ^ keyBit) }
