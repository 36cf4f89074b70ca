package kube

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/preview"
	"github.com/sallyport/sallyport/internal/kubeapply"
)

// This file merges a preview's manifests into their stored objects, as applying them would.

// NameOf identifies a manifest's object.
func NameOf(o *kubeapply.Object) cluster.Object {
	kind := cluster.Kind(o.GetKind())
	if kind == cluster.KindRoute || kind == cluster.KindNamespace {
		return kind.Named(o.GetName())
	}
	return kind.Named(o.GetNamespace() + "/" + o.GetName())
}

// workloadName returns the key of a workload in preview.Live.Rollouts.
func workloadName(o *kubeapply.Object) string {
	return o.GetNamespace() + "/" + o.GetKind() + "/" + o.GetName()
}

// keep remembers a listed object, if a manifest has it.
func (l *Live) keep(name cluster.Object, object runtime.Object) {
	if _, isWanted := l.stored[name]; isWanted {
		fields, _ := runtime.DefaultUnstructuredConverter.ToUnstructured(object) // it takes every API type
		l.stored[name] = &kubeapply.Object{Object: fields}
	}
}

// addWorkloads reads the manifests' workloads that have pods.
func (c *Client) addWorkloads(ctx context.Context, l *Live, manifests []*kubeapply.Object) error {
	hasPods := map[string]bool{}
	for _, p := range l.Pods {
		for _, workload := range l.Workloads[p.Namespace+"/"+p.Name] {
			hasPods[p.Namespace+"/"+workload] = true
		}
	}
	for _, m := range manifests {
		if !hasPods[workloadName(m)] {
			continue
		}
		root := "/apis"
		if m.GetAPIVersion() == "v1" {
			root = "/api"
		}
		plural, _ := meta.UnsafeGuessKindToResource(m.GroupVersionKind())
		request := c.core.Get().AbsPath(root, m.GetAPIVersion(), "namespaces", m.GetNamespace(), plural.Resource, m.GetName())
		text, err := request.SetHeader("Accept", wholeObjects).Do(ctx).Raw()
		if err == nil {
			l.stored[NameOf(m)] = &kubeapply.Object{}
			err = l.stored[NameOf(m)].UnmarshalJSON(text)
		}
		switch {
		case apierrors.IsForbidden(err):
			l.Unknown = append(l.Unknown,
				fmt.Sprintf("you may not get %v, so its pods are assumed to lose all labels that the manifest lacks", NameOf(m)))
		case err != nil && !apierrors.IsNotFound(err):
			return fmt.Errorf("get %v: %w", NameOf(m), err)
		}
	}
	return nil
}

// Apply returns the objects that the cluster would store if the applier applied the manifests. It sets l.Rollouts to match.
func (l *Live) Apply(manifests []*kubeapply.Object, applier string) ([]*kubeapply.Object, error) {
	l.Rollouts = map[string]preview.Rollout{}
	objects := slices.Clone(manifests)
	for i, m := range manifests {
		stored := l.stored[NameOf(m)]
		if stored == nil {
			continue
		}
		var err error
		if objects[i], err = kubeapply.Merge(stored, m, applier); err != nil {
			return nil, fmt.Errorf("merge the manifest into %v: %w", NameOf(m), err)
		}
		if before := templateOf(stored); before.Object != nil {
			keys := slices.Collect(maps.Keys(before.GetLabels()))
			if _, has := before.GetAnnotations()[v1alpha1.RoutesAnnotation]; has {
				keys = append(keys, v1alpha1.RoutesAnnotation)
			}
			after := templateOf(objects[i])
			l.Rollouts[workloadName(m)] = preview.Rollout{None: isSame(before.Object, after.Object, false), Keys: keys}
		}
	}
	return objects, nil
}

// OtherAppliers returns the appliers of the objects that the given one has never applied, sorted.
func (l *Live) OtherAppliers(applier string) (others []string) {
	for _, stored := range l.stored {
		if stored == nil {
			continue
		}
		if appliers := kubeapply.Appliers(stored); !slices.Contains(appliers, applier) {
			others = append(others, appliers...)
		}
	}
	slices.Sort(others)
	return slices.Compact(others)
}

// templateOf returns a workload's pod template, or an object without content.
func templateOf(o *kubeapply.Object) *kubeapply.Object {
	for _, path := range [][]string{{"spec", "template"}, {"spec", "jobTemplate", "spec", "template"}} {
		if template, has, _ := unstructured.NestedMap(o.Object, path...); has {
			return &kubeapply.Object{Object: template}
		}
	}
	return &kubeapply.Object{}
}

// isSame reports whether a merge has left a value as it was stored. The items of a merged list lack the API server's defaults.
func isSame(stored, merged any, inList bool) bool {
	switch merged := merged.(type) {
	case map[string]any:
		stored, _ := stored.(map[string]any)
		for name := range merged {
			if !isSame(stored[name], merged[name], inList) {
				return false
			}
		}
		return inList || len(stored) <= len(merged)
	case []any:
		stored, _ := stored.([]any)
		return slices.EqualFunc(stored, merged, func(a, b any) bool { return isSame(a, b, true) })
	}
	return reflect.DeepEqual(stored, merged)
}
