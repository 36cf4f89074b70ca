package kube

import (
	"context"
	"errors"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/clock"
)

// resource says which objects to list and watch.
type resource struct {
	client    rest.Interface
	plural    string
	namespace string // "": all
	fields    string // field selector
	labels    string // label selector
	example   runtime.Object
	// onForbidden, if set, is called when this account may not list the resource. It is for optional resources.
	onForbidden func()
	// paged, if set, is the store's Transformer. The list is then read page by page, each converted at once, to save memory.
	paged cache.TransformFunc
}

// follow lists and watches the resource, and keeps the store in sync with it until the context ends. It records failures in
// errs.
func follow(ctx context.Context, r resource, store cache.ReflectorStore, errs *watchErrors) {
	inner := cache.NewFilteredListWatchFromClient(r.client, r.plural, r.namespace, func(o *metav1.ListOptions) {
		o.FieldSelector, o.LabelSelector = r.fields, r.labels
	})
	if pods, all := store.(*allPods); all {
		r.paged = pods.Transformer()
	}
	if r.paged != nil {
		inner.ListWithContextFunc = inPages(inner.ListWithContextFunc, r.paged)
	}
	inner = detectRestores(r, inner)
	key := r.plural + " " + r.namespace + " " + r.labels // identifies this watch in errs
	outer := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			list, err := inner.ListWithContext(ctx, o)
			if err != nil && ctx.Err() == nil && !watchExpired(err) {
				errs.addError(key, r.plural, err)
			}
			if r.onForbidden != nil && apierrors.IsForbidden(err) {
				r.onForbidden()
			}
			return list, err
		},
		WatchFuncWithContext: func(ctx context.Context, o metav1.ListOptions) (watch.Interface, error) {
			var lastAttemptErr error
			w, err := inner.WatchWithContext(observeAttempts(ctx, func(err error) {
				// One broken connection is normal when one of several API servers stops. So only a timeout, or a second failure
				// in a row, is recorded.
				if err != nil && ctx.Err() == nil && (lastAttemptErr != nil || utilnet.IsTimeout(err)) {
					errs.addError(key, r.plural, err)
				}
				lastAttemptErr = err
			}), o)
			switch {
			case err == nil && lastAttemptErr != nil:
				// The last attempt failed, but client-go returned an empty watch instead of the error. The recorded
				// failure stays, and the reflector asks again.
			case err == nil:
				errs.clear(key)
			case o.SendInitialEvents != nil:
				// A streaming list has failed. The reflector then falls back to a plain list, except after a refused connection
				// or a 429. For those two it would keep retrying without noticing that the context has ended (watchList in
				// client-go's reflector.go). So the error's type is hidden from it.
				if utilnet.IsConnectionRefused(err) || apierrors.IsTooManyRequests(err) {
					err = errors.New(err.Error())
				}
			case ctx.Err() == nil && !watchExpired(err):
				errs.addError(key, r.plural, err)
			}
			return w, err
		},
	}
	// client-go's default backoff reaches a minute: new pods would wait that long for their route after the API server
	// is back.
	backoff := wait.Backoff{Duration: 500 * time.Millisecond, Factor: 2, Steps: 10, Cap: 10 * time.Second, Jitter: 0.5}
	reflector := cache.NewReflectorWithOptions(outer, r.example, store, cache.ReflectorOptions{
		Name: r.plural, TypeDescription: r.plural, Backoff: &backoff,
	})
	// This loop replaces Reflector.Run, which shares one backoff between refused connections and lists. A restarted API server
	// needs a new list, which would then wait for the longest delay once more. The two arguments true mean: start at once, and
	// count each delay from the end of a run.
	_ = backoff.DelayWithReset(clock.RealClock{}, 2*time.Minute).Until(ctx, true, true, func(ctx context.Context) (bool, error) {
		if err := reflector.ListAndWatchWithContext(ctx); err != nil && ctx.Err() == nil {
			cache.DefaultWatchErrorHandler(ctx, reflector, err)
		}
		return false, nil
	})
}

// watchExpired reports whether the server no longer has the resourceVersion that was asked for. The reflector then
// lists everything again.
func watchExpired(err error) bool { return apierrors.IsResourceExpired(err) || apierrors.IsGone(err) }
