package kube

import (
	"fmt"
	"reflect"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/tools/cache"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// table holds the objects of one kind as the API server last sent them, each converted to a T. A reflector writes to it
// directly. A shared informer would not do: its store drops an object's old version before anyone can see that the new
// one is invalid.
type table[T any] struct {
	kind    string
	convert func(obj any) (T, field.ErrorList)
	changed func() // called after the objects have changed
	// relevant reports whether an update or deletion of the value calls changed; nil: all do.
	relevant func(T) bool
	// salvage returns what an invalid route blocks, or nil. Only the table of routes has it.
	salvage func(obj any) *cluster.InvalidRoute

	mu sync.Mutex
	// rows is a slice because every snapshot of the cluster state iterates over all of them.
	rows  []row[T]
	index map[cache.ObjectName]int // in rows
	// synced says that all objects have been read once.
	synced bool
	// listed and problems are the last result of values. listed is nil after a change. Snapshots that share the same slice are
	// cheap to compare.
	listed   []T
	problems []cluster.Problem
}

// row is one object. errors say why its current version cannot be used.
type row[T any] struct {
	key    cache.ObjectName
	value  T
	valid  bool // value comes from a valid version, the current or an earlier one
	errors field.ErrorList
	blocks *cluster.InvalidRoute // of an invalid version, see salvage
}

func newTable[T any](kind string, changed func(), convert func(obj any) (T, field.ErrorList)) *table[T] {
	return &table[T]{kind: kind, convert: convert, changed: changed, index: map[cache.ObjectName]int{}}
}

// Transformer lets a reflector convert each object as it arrives, so that the initial list does not keep all the full
// objects in memory.
func (t *table[T]) Transformer() cache.TransformFunc {
	return func(obj any) (any, error) {
		if r, ok := unwrap(obj).(row[T]); ok {
			return r, nil
		}
		key, err := cache.ObjectToName(obj)
		if err != nil {
			return nil, err
		}
		value, errs := t.convert(obj)
		r := row[T]{key: key, value: value, valid: len(errs) == 0, errors: errs}
		if !r.valid && t.salvage != nil {
			r.blocks = t.salvage(obj)
		}
		return r, nil
	}
}

// Replace implements cache.ReflectorStore.
func (t *table[T]) Replace(all []any, _ string) error {
	transform := t.Transformer()
	rows, index := make([]row[T], 0, len(all)), make(map[cache.ObjectName]int, len(all))
	t.mu.Lock()
	unchanged := t.synced && len(all) == len(t.rows)
	for _, obj := range all {
		r, err := transform(obj)
		if err != nil {
			t.mu.Unlock()
			return fmt.Errorf("read a list of %s: %w", t.kind, err)
		}
		now, same := t.merge(r.(row[T]))
		unchanged = unchanged && same
		index[now.key] = len(rows)
		rows = append(rows, now)
	}
	t.rows, t.index, t.synced = rows, index, true
	t.listed = nil
	t.mu.Unlock()
	if !unchanged {
		t.changed()
	}
	return nil
}

// merge returns the row to store for r, and whether it is the same as the stored one. An invalid version keeps the last
// valid value. Many updates change nothing that we use: a node's heartbeat, a route's status.
func (t *table[T]) merge(r row[T]) (_ row[T], same bool) {
	i, existed := t.index[r.key]
	if !existed {
		return r, false
	}
	before := t.rows[i]
	if !r.valid && before.valid {
		r.value, r.valid = before.value, true
	}
	if reflect.DeepEqual(before, r) {
		return before, true
	}
	return r, false
}

// Add implements cache.ReflectorStore.
func (t *table[T]) Add(obj any) error { return t.Update(obj) }

// Update implements cache.ReflectorStore.
func (t *table[T]) Update(obj any) error {
	r, err := t.Transformer()(obj)
	if err != nil {
		return fmt.Errorf("read a %s: %w", t.kind, err)
	}
	t.mu.Lock()
	now, same := t.merge(r.(row[T]))
	if !same {
		t.listed = nil
	}
	before := now
	if i, existed := t.index[now.key]; existed {
		before, t.rows[i] = t.rows[i], now
	} else {
		t.index[now.key] = len(t.rows)
		t.rows = append(t.rows, now)
	}
	t.mu.Unlock()
	if !same {
		t.notify(before.value, now.value)
	}
	return nil
}

// Delete implements cache.ReflectorStore.
func (t *table[T]) Delete(obj any) error {
	key, err := cache.ObjectToName(obj)
	if err != nil {
		return fmt.Errorf("read which %s is deleted: %w", t.kind, err)
	}
	var value T
	t.mu.Lock()
	if i, existed := t.index[key]; existed { // the last row takes its place
		value = t.rows[i].value
		last := len(t.rows) - 1
		t.rows[i] = t.rows[last]
		t.index[t.rows[i].key] = i
		t.rows[last] = row[T]{}
		t.rows = t.rows[:last]
		delete(t.index, key)
		t.listed = nil
	}
	t.mu.Unlock()
	t.notify(value)
	return nil
}

func (t *table[T]) notify(values ...T) {
	if t.relevant == nil || slices.ContainsFunc(values, t.relevant) {
		t.changed()
	}
}

// markSynced treats the table as complete with the rows that it has, so that the first snapshot does not wait for it.
func (t *table[T]) markSynced() {
	t.mu.Lock()
	was := t.synced
	t.synced = true
	t.mu.Unlock()
	if !was {
		t.changed()
	}
}

// value returns the object's value, or the zero T if there is none.
func (t *table[T]) value(key cache.ObjectName) (value T) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if i, there := t.index[key]; there {
		value = t.rows[i].value
	}
	return value
}

// invalidRoutes returns the routes that have never been valid, as far as they block their pods.
func (t *table[T]) invalidRoutes() (invalid []cluster.InvalidRoute) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.rows {
		if r := &t.rows[i]; !r.valid && r.blocks != nil {
			invalid = append(invalid, *r.blocks)
		}
	}
	return invalid
}

// Resync implements cache.ReflectorStore.
func (t *table[T]) Resync() error { return nil }

// values returns the usable values and the Problems of the invalid objects. The bool is false until all objects have
// been read once. The caller must not change the slices.
func (t *table[T]) values() ([]T, []cluster.Problem, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listed != nil {
		return t.listed, t.problems, t.synced
	}
	values := make([]T, 0, len(t.rows))
	var problems []cluster.Problem
	for i := range t.rows {
		r := &t.rows[i]
		if r.valid {
			values = append(values, r.value)
		}
		for _, err := range r.errors {
			message := objects.Detail(err)
			if r.valid {
				message += objects.StillInEffectWarning(&r.value)
			}
			problems = append(problems, cluster.ObjectInvalid.OnField(cluster.Object{Kind: cluster.Kind(t.kind),
				Name: r.key.String()}, err.Field,
				message))
		}
	}
	t.listed = values
	t.problems = problems
	return values, problems, t.synced
}
