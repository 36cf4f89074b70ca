// Package kubeapply computes the object that the API server would store for a manifest. It asks no server, because a dry run
// needs the permission to write.
//
// Applying a manifest is a merge. It sets the manifest's fields, removes those that only the previous manifest had, and leaves
// the fields of others, such as those of kubectl patch. An "applier" is the field manager that applies manifests. kubectl apply
// keeps its previous manifest in an annotation. For other appliers, such as Helm and Flux, the object's managedFields list it.
//
// Lists are replaced, as those of an EgressRoute are. The API server merges some lists of built-in kinds, such as containers.
package kubeapply

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/jsonmergepatch"
)

// Object is an API object of any kind.
type Object = unstructured.Unstructured

const (
	// ClientSide is the field manager of kubectl apply.
	ClientSide = "kubectl-client-side-apply"
	// serverSide is that of kubectl apply --server-side, which takes over the fields of ClientSide.
	serverSide = "kubectl"
)

// Merge returns the stored object after the applier has applied the manifest, and has won any conflict.
func Merge(stored, manifest *Object, applier string) (*Object, error) {
	stored, manifest = stored.DeepCopy(), manifest.DeepCopy()
	var previous string
	if applier == ClientSide {
		previous = stored.GetAnnotations()[corev1.LastAppliedConfigAnnotation]
		// kubectl always sends its own annotation. Without it, the patch could remove the whole map.
		annotations := map[string]string{corev1.LastAppliedConfigAnnotation: ""}
		for key, value := range manifest.GetAnnotations() {
			annotations[key] = value
		}
		manifest.SetAnnotations(annotations)
	} else {
		own, others := ownersOf(stored, applier)
		prune(stored.Object, manifest.Object, own, others)
	}
	current, currentErr := json.Marshal(stored.Object)
	modified, err := json.Marshal(manifest.Object)
	if err := errors.Join(currentErr, err); err != nil {
		return nil, err
	}
	patch, err := jsonmergepatch.CreateThreeWayJSONMergePatch([]byte(previous), modified, current)
	if err != nil {
		return nil, err
	}
	text, err := jsonpatch.MergePatch(current, patch)
	if err != nil {
		return nil, err
	}
	merged := &Object{}
	return merged, merged.UnmarshalJSON(text)
}

// Appliers returns the field managers that have applied a manifest of the object.
func Appliers(stored *Object) (names []string) {
	if stored.GetAnnotations()[corev1.LastAppliedConfigAnnotation] != "" {
		names = append(names, ClientSide)
	}
	for _, m := range stored.GetManagedFields() {
		// Helm 3 sends patches.
		if m.Subresource == "" && (m.Operation == metav1.ManagedFieldsOperationApply || m.Manager == "helm") {
			names = append(names, m.Manager)
		}
	}
	return names
}

// SetByHand returns the keys of the labels and annotations that a command such as kubectl label has set.
func SetByHand(managers []metav1.ManagedFieldsEntry) (keys []string) {
	for _, m := range managers {
		if !strings.HasPrefix(m.Manager, "kubectl") {
			continue
		}
		metadata := fieldSets{fieldsOf(m)}.below("metadata")
		for _, set := range slices.Concat(metadata.below("labels"), metadata.below("annotations")) {
			for key := range set {
				keys = append(keys, strings.TrimPrefix(key, "f:"))
			}
		}
	}
	return keys
}

// fieldSets are the fields that some managers own at one place of an object. Each has the keys "f:NAME". An empty one stands
// for a value that is owned whole, such as a string or a label selector.
type fieldSets []map[string]any

func fieldsOf(m metav1.ManagedFieldsEntry) (set map[string]any) {
	if m.FieldsV1 != nil {
		text, _ := m.FieldsV1.MarshalJSON()
		_ = json.Unmarshal(text, &set) // the API server has written it
	}
	return set
}

func (sets fieldSets) below(name string) (children fieldSets) {
	for _, set := range sets {
		if child, owns := set["f:"+name].(map[string]any); owns {
			children = append(children, child)
		}
	}
	return children
}

func ownersOf(stored *Object, applier string) (own, others fieldSets) {
	for _, m := range stored.GetManagedFields() {
		if m.Manager == applier || (applier == serverSide && m.Manager == ClientSide) {
			own = append(own, fieldsOf(m))
		} else {
			others = append(others, fieldsOf(m))
		}
	}
	return own, others
}

// prune removes the stored values that the manifest replaces whole, and those that no other manager owns.
func prune(stored, manifest map[string]any, own, others fieldSets) {
	for name, value := range stored {
		own, others := own.below(name), others.below(name)
		owners := slices.Concat(own, others)
		wanted, isWanted := manifest[name]
		if object, isObject := value.(map[string]any); isObject && slices.ContainsFunc(owners, hasFields) {
			wantedObject, _ := wanted.(map[string]any)
			if prune(object, wantedObject, own, others); len(object) > 0 {
				continue
			}
		}
		isOnlyOurs := len(own) > 0 && len(others) == 0
		if (isWanted && len(owners) > 0) || isOnlyOurs {
			delete(stored, name)
		}
	}
}

func hasFields(set map[string]any) bool { return len(set) > 0 }
