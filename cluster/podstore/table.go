package podstore

import (
	"hash/maphash"
	"iter"
	"slices"
)

// table has all pods, by key and by address. It is most of a large cluster's heap, and each garbage collection follows all of its
// pointers. So the entries lie side by side, and the indexes have slot numbers instead of pointers.
type table struct {
	chunks []*[chunkLen]Entry // an entry stays in its place until it is removed; a free slot has the zero Entry
	free   []slot
	seed   maphash.Seed
	byKey  index[uint64] // by the key's hash
	byAddr index[address]
}

// slot is the number of an entry's place in a table.
type slot uint32

const chunkLen = 256

func newTable() *table {
	return &table{seed: maphash.MakeSeed(), byKey: newIndex[uint64](), byAddr: newIndex[address]()}
}

func (t *table) len() int { return len(t.chunks)*chunkLen - len(t.free) }

func (t *table) entry(s slot) *Entry { return &t.chunks[s/chunkLen][s%chunkLen] }

func (t *table) find(key string) (slot, bool) {
	for s := range t.byKey.of(maphash.String(t.seed, key)) {
		if t.entry(s).Key() == key {
			return s, true
		}
	}
	return 0, false
}

// get returns the pod with the Key, or nil.
func (t *table) get(key string) *Entry {
	if s, found := t.find(key); found {
		return t.entry(s)
	}
	return nil
}

// at returns the pods that own an address.
func (t *table) at(addr address) (pods []*Entry) {
	for s := range t.byAddr.of(addr) {
		pods = append(pods, t.entry(s))
	}
	return pods
}

// all yields each pod. The caller may remove that pod.
func (t *table) all(yield func(*Entry) bool) {
	for _, chunk := range t.chunks {
		for i := range chunk {
			if chunk[i].packed != "" && !yield(&chunk[i]) {
				return
			}
		}
	}
}

// add stores a copy of a pod whose key is new, and returns the copy.
func (t *table) add(e *Entry) *Entry {
	if len(t.free) == 0 {
		for i := range chunkLen {
			t.free = append(t.free, slot(len(t.chunks)*chunkLen+i))
		}
		t.chunks = append(t.chunks, new([chunkLen]Entry))
	}
	s := t.free[len(t.free)-1]
	t.free = t.free[:len(t.free)-1]
	*t.entry(s) = *e
	t.byKey.add(maphash.String(t.seed, e.Key()), s)
	for addr := range e.owned {
		t.byAddr.add(addr, s)
	}
	return t.entry(s)
}

// remove takes out a pod that the table has returned. e is invalid afterwards.
func (t *table) remove(e *Entry) {
	s, _ := t.find(e.Key())
	t.byKey.remove(maphash.String(t.seed, e.Key()), s)
	for addr := range e.owned {
		t.byAddr.remove(addr, s)
	}
	*e = Entry{}
	t.free = append(t.free, s)
}

// index finds the slots with a value. Nearly every value has one slot, which needs no slice.
type index[V comparable] struct {
	first  map[V]slot
	others map[V][]slot
}

func newIndex[V comparable]() index[V] { return index[V]{map[V]slot{}, map[V][]slot{}} }

func (x index[V]) of(v V) iter.Seq[slot] {
	return func(yield func(slot) bool) {
		if s, has := x.first[v]; !has || yield(s) {
			slices.Values(x.others[v])(yield)
		}
	}
}

func (x index[V]) add(v V, s slot) {
	if _, taken := x.first[v]; taken {
		x.others[v] = append(x.others[v], s)
	} else {
		x.first[v] = s
	}
}

func (x index[V]) remove(v V, s slot) {
	if first, has := x.first[v]; has && first == s {
		delete(x.first, v)
	} else if x.others[v] = slices.DeleteFunc(x.others[v], func(other slot) bool { return other == s }); len(x.others[v]) == 0 {
		delete(x.others, v)
	}
}
