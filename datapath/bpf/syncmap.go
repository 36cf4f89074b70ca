package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
)

// SyncMap makes the map hold exactly the entries of want, and reports whether it changed or deleted an existing entry. A caller
// must then discard what it has derived from the old entries, so a new entry does not count. If the map cannot be listed, changed
// is true. SyncMap adds before it deletes. The argument what is a plural noun for the entries, for error messages.
func SyncMap[K, V comparable](m *ebpf.Map, want map[K]V, what string) (changed bool, _ error) {
	have := make(map[K]V, len(want))
	if err := Each(m, func(k K, v V) { have[k] = v }); err != nil {
		return true, fmt.Errorf("list the %s in their BPF map: %w", what, err)
	}
	for k, v := range want {
		had, is := have[k]
		if is && had == v {
			continue
		}
		changed = changed || is
		if err := m.Put(k, v); err != nil {
			return changed, fmt.Errorf("put one of %d %s into their BPF map, which has room for %d: %w",
				len(want), what, m.MaxEntries(), err)
		}
	}
	for k := range have {
		if _, is := want[k]; is {
			continue
		}
		changed = true
		if err := m.Delete(k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return true, fmt.Errorf("delete one of the %s from their BPF map: %w", what, err)
		}
	}
	return changed, nil
}
