package kube

import (
	"context"

	"k8s.io/apimachinery/pkg/api/meta"
	metainternal "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/tools/cache"
)

// pageSize is the number of objects that one request lists.
const pageSize = 500

// inPages returns a list function that converts each page before it asks for the next. It is for API servers without
// streaming lists, where client-go's reflector would otherwise hold all pods of the cluster unconverted in memory. It gives no
// resourceVersion, because with one the API server may ignore the limit.
func inPages(list cache.ListWithContextFunc, convert cache.TransformFunc) cache.ListWithContextFunc {
	return func(ctx context.Context, _ metav1.ListOptions) (runtime.Object, error) {
		all := &metainternal.List{}
		for next := ""; ; {
			page, err := list(ctx, metav1.ListOptions{Limit: pageSize, Continue: next})
			if err != nil {
				return nil, err
			}
			about, err := meta.ListAccessor(page)
			if err != nil {
				return nil, err
			}
			err = meta.EachListItem(page, func(obj runtime.Object) error {
				value, err := convert(obj)
				all.Items = append(all.Items, &converted{value})
				return err
			})
			all.ResourceVersion = about.GetResourceVersion()
			if next = about.GetContinue(); next == "" || err != nil {
				return all, err
			}
		}
	}
}

// converted carries a converted object through a reflector's list. Its value never changes.
type converted struct{ value any }

func (*converted) GetObjectKind() schema.ObjectKind { return schema.EmptyObjectKind }

func (c *converted) DeepCopyObject() runtime.Object { return c }

func unwrap(obj any) any {
	if c, is := obj.(*converted); is {
		return c.value
	}
	return obj
}
