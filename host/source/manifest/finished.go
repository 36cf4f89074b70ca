package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	kjson "sigs.k8s.io/json"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// written is an object as its manifest has it.
type written struct {
	header header // the items of a List may lack their kind
	json   []byte
}

// LoadFinished reads manifests that are applied as they are, also from Stdin. It returns the objects that concern routes. A
// template or a kustomization that is not built is among the problems.
func LoadFinished(paths []string, stdin io.Reader) (all []*unstructured.Unstructured, _ []cluster.Problem, _ error) {
	r, err := load(paths, stdin)
	if err != nil {
		return nil, nil, err
	}
	problems := append(r.unbuilt(), r.snapshot().Problems...)
	if len(paths) > 0 && len(problems) == 0 && !slices.ContainsFunc(slices.Collect(maps.Values(r.texts)), hasContent) {
		return nil, nil, errors.New("the manifests are empty: check the command that has made them")
	}
	for _, f := range r.sorted {
		for _, w := range f.written {
			o := &unstructured.Unstructured{}
			if err := kjson.UnmarshalCaseSensitivePreserveInts(w.json, &o.Object); err != nil {
				return nil, nil, err
			}
			o.SetGroupVersionKind(w.header.GroupVersionKind())
			all = append(all, o)
		}
	}
	return all, slices.DeleteFunc(problems, isHarmless), nil
}

func isHarmless(p cluster.Problem) bool { return p.Note && p.Reason != cluster.Unreadable }

// SnapshotOf converts objects such as those of LoadFinished. Its Problems have no file.
func SnapshotOf(all []*unstructured.Unstructured) cluster.Snapshot {
	var text bytes.Buffer
	for _, o := range all {
		_ = json.NewEncoder(&text).Encode(o.Object) // it was decoded from JSON
	}
	const file = "objects.json"
	s := newStore()
	s.put(file, parseAs(namedFile, file, text.Bytes(), objects.NewIntern()))
	snap := s.snapshot()
	snap.Problems = slices.DeleteFunc(snap.Problems, isHarmless)
	for i, p := range snap.Problems {
		snap.Problems[i] = p.In("", 0)
	}
	return snap
}
