package bpf

import (
	"errors"

	"github.com/cilium/ebpf"
)

// Each calls do for every entry of a map. It reads hash maps in batches, because an iteration takes two system calls for
// each entry, and restarts from the beginning if its current entry is evicted.
func Each[K, V any](m *ebpf.Map, do func(K, V)) error {
	const batch = 1024
	keys, values := make([]K, batch), make([]V, batch)
	if m.Type() != ebpf.Hash && m.Type() != ebpf.LRUHash {
		entries := m.Iterate()
		for entries.Next(&keys[0], &values[0]) {
			do(keys[0], values[0])
		}
		return entries.Err()
	}
	var cursor ebpf.MapBatchCursor
	for {
		n, err := m.BatchLookup(&cursor, keys, values, nil)
		for i := range n {
			do(keys[i], values[i])
		}
		if errors.Is(err, ebpf.ErrKeyNotExist) { // marks the end
			return nil
		}
		if err != nil {
			return err
		}
	}
}
