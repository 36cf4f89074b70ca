package kube

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
	"github.com/sallyport/sallyport/host/source/objects"
)

// podStore is where a Source keeps pods: a table (the generic store for one kind of object), or allPods. values returns the
// pods, the problems of the invalid ones, and whether the first complete list has arrived.
type podStore interface {
	cache.ReflectorStore
	values() ([]cluster.Pod, []cluster.Problem, bool)
}

// KeepPodsIn makes the source write pods to the given store, which is compact enough for all pods of a cluster. The source then
// leaves them out of its views (the cluster.Snapshots that it delivers). A pod's event causes a new view only if the store
// reports a relevant change. Call KeepPodsIn before Run.
func (s *Source) KeepPodsIn(pods *podstore.Store) {
	s.pods = &allPods{store: pods, changed: s.changed, shared: objects.NewIntern(), problems: map[string][]cluster.Problem{}}
}

// allPods adapts a podstore.Store to client-go's Reflector. As in a table, an invalid update of a pod leaves its last valid
// version in place.
type allPods struct {
	store   *podstore.Store
	changed func() // asks the Source for a new view

	mu       sync.Mutex
	shared   objects.Intern               // lets pods share equal strings and label sets
	problems map[string][]cluster.Problem // of the invalid pods, by podstore.Key
	synced   bool                         // the first complete list has arrived
}

// packedPod is a converted pod, which has either an entry or problems.
type packedPod struct {
	key      string
	entry    *podstore.Entry
	problems []cluster.Problem
}

// pack converts a pod, unless the Transformer has done so.
func (a *allPods) pack(obj any) packedPod {
	switch obj := unwrap(obj).(type) {
	case packedPod:
		return obj
	case *podstore.Entry:
		return packedPod{key: obj.Key(), entry: obj}
	}
	pod, errs := objects.Pod(obj.(*corev1.Pod))
	if len(errs) > 0 {
		p := packedPod{key: podstore.Key(pod.Namespace, pod.Name)}
		for _, err := range errs {
			p.problems = append(p.problems, cluster.ObjectInvalid.OnField(cluster.KindPod.Named(p.key), err.Field,
				objects.Detail(err)))
		}
		return p
	}
	a.mu.Lock()
	a.shared.Pod(&pod)
	a.mu.Unlock()
	return a.pack(podstore.Pack(&pod))
}

// Transformer lets a reflector convert each pod as it arrives, so that the initial list does not keep the full objects.
func (a *allPods) Transformer() cache.TransformFunc {
	return func(obj any) (any, error) {
		p := a.pack(obj)
		if p.entry != nil {
			return p.entry, nil // a pointer fits into an interface without an allocation
		}
		return p, nil
	}
}

// Replace implements cache.ReflectorStore.
func (a *allPods) Replace(all []any, _ string) error {
	entries := make(map[string]*podstore.Entry, len(all))
	problems := map[string][]cluster.Problem{}
	for _, obj := range all {
		p := a.pack(obj)
		if entries[p.key] = p.entry; p.entry == nil { // a nil entry keeps the last valid version
			problems[p.key] = p.problems
		}
	}
	changed := a.store.Replace(entries)
	a.mu.Lock()
	defer a.mu.Unlock()
	if changed || !a.synced || !maps.EqualFunc(problems, a.problems, slices.Equal) {
		a.changed()
	}
	a.problems = problems
	a.synced = true
	return nil
}

// Add implements cache.ReflectorStore.
func (a *allPods) Add(obj any) error { return a.Update(obj) }

// Update implements cache.ReflectorStore.
func (a *allPods) Update(obj any) error {
	p := a.pack(obj)
	a.recordProblems(p.key, p.problems, p.entry != nil && a.store.Put(p.entry))
	return nil
}

// Delete implements cache.ReflectorStore.
func (a *allPods) Delete(obj any) error {
	name, err := cache.ObjectToName(obj)
	if err != nil {
		return fmt.Errorf("read which Pod is deleted: %w", err)
	}
	key := podstore.Key(name.Namespace, name.Name)
	a.recordProblems(key, nil, a.store.Delete(key))
	return nil
}

// Resync implements cache.ReflectorStore.
func (a *allPods) Resync() error { return nil }

// recordProblems records a pod's problems. It asks for a new view if they differ from before, or if changed is true: the store
// has reported a relevant change.
func (a *allPods) recordProblems(key string, problems []cluster.Problem, changed bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if changed || !slices.Equal(problems, a.problems[key]) {
		a.changed()
	}
	if a.problems[key] = problems; len(problems) == 0 {
		delete(a.problems, key)
	}
}

// values returns no pods, because they stay in the store.
func (a *allPods) values() ([]cluster.Pod, []cluster.Problem, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return nil, slices.Concat(slices.Collect(maps.Values(a.problems))...), a.synced
}
