package kube

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

// A watch resumes from the last resourceVersion that it has seen. An etcd that is restored from a backup has gone back to an
// earlier one. The API server accepts the watch all the same, and sends nothing, so the lost objects would stay in effect.
//
// After an interruption, the watch therefore asks for the server's current version. Only a lower one leads to a new list, so a
// restart of an API server adds no lists.

// renewalWithin is how soon after its timeout a watch must be open again to count as uninterrupted. No restore is that fast.
const renewalWithin = 2 * time.Second

// probeTimeout limits how long a resumed watch's events wait for the probe. A probe that fails leads to a new list.
const probeTimeout = 10 * time.Second

// restoreDetector lists and watches for one reflector, which makes one call at a time.
type restoreDetector struct {
	inner *cache.ListWatch
	// probe lists at most one object, from etcd's current state.
	probe func(context.Context) (runtime.Object, error)

	watchEnds time.Time // when the next watch is due, unless something interrupts the present one
	restored  bool      // the reflector's resourceVersion is one that etcd has lost
}

// detectRestores returns a ListWatch whose watch expires if etcd has been restored.
func detectRestores(r resource, inner *cache.ListWatch) *cache.ListWatch {
	// The probe asks for one name, in one namespace if the objects have one. Otherwise the API server would read all objects.
	options := metav1.ListOptions{FieldSelector: "metadata.name=none"}
	if strings.HasPrefix(r.fields, "metadata.name=") { // RBAC may allow only that name
		options.FieldSelector = r.fields
	}
	namespace := r.namespace
	if namespace == "" && slices.Contains([]string{"pods", "services", "endpointslices"}, r.plural) {
		namespace = metav1.NamespacePublic
	}
	d := &restoreDetector{inner: inner, probe: func(ctx context.Context) (runtime.Object, error) {
		request := r.client.Get().Namespace(namespace).Resource(r.plural).VersionedParams(&options, metav1.ParameterCodec)
		return request.Timeout(probeTimeout).Do(ctx).Get()
	}}
	return &cache.ListWatch{ListWithContextFunc: d.list, WatchFuncWithContext: d.watch}
}

func (d *restoreDetector) list(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
	if d.restored {
		o.ResourceVersion = "" // the API server would wait for the lost version
	}
	list, err := d.inner.ListWithContext(ctx, o)
	d.restored = d.restored && err != nil
	d.watchEnds = time.Now()
	return list, err
}

func (d *restoreDetector) watch(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
	isList := o.SendInitialEvents != nil
	if isList && d.restored {
		o.ResourceVersion = ""
	}
	began := time.Now()
	due := d.watchEnds
	d.watchEnds = time.Time{}
	w, err := d.inner.WatchWithContext(ctx, o)
	if err != nil {
		return nil, err
	}
	interrupted := began.Before(due) || time.Since(due) > renewalWithin
	if isList {
		d.restored = false
	} else if interrupted {
		if err := d.check(ctx, o.ResourceVersion); err != nil {
			w.Stop()
			return nil, err
		}
	}
	if o.TimeoutSeconds != nil {
		d.watchEnds = began.Add(time.Duration(*o.TimeoutSeconds) * time.Second)
	}
	return w, nil
}

// check returns an error unless the API server has reached the resourceVersion seen.
func (d *restoreDetector) check(ctx context.Context, seen string) error {
	list, err := d.probe(ctx)
	if err != nil {
		return err
	}
	about, err := meta.ListAccessor(list)
	if err != nil {
		return err
	}
	ours, _ := strconv.ParseUint(seen, 10, 64) // a version that is no number proves nothing
	current, err := strconv.ParseUint(about.GetResourceVersion(), 10, 64)
	if d.restored = err == nil && current < ours; d.restored {
		return apierrors.NewResourceExpired("etcd has gone back to an earlier resourceVersion")
	}
	return nil
}
