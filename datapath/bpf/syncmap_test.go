package bpf

import (
	"maps"
	"os"
	"testing"

	"github.com/cilium/ebpf"
)

func TestEqualFindsEveryEntryOfALargeMap(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to make a BPF map")
	}
	m, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 8192})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	before := 0
	for _, size := range []int{0, 5000, 5000, 256, 1, 0} {
		want, got := map[uint32]uint32{}, map[uint32]uint32{}
		for key := range uint32(size) {
			want[key] = key + 1
		}
		changed, err := SyncMap(m, want, "nodes")
		var key, value uint32
		for entries := m.Iterate(); entries.Next(&key, &value); {
			got[key] = value
		}
		if err != nil || changed != (size < before) || !maps.Equal(got, want) {
			t.Fatalf("from %d to %d entries: the map has %d, changed is %t, error %v", before, size, len(got), changed, err)
		}
		before = size
	}
}
