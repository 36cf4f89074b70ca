package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/preview"
	"github.com/sallyport/sallyport/host/source/objects"
	"github.com/sallyport/sallyport/internal/kubeapply"
)

// Live is what an account may read of a cluster, for a preview.
type Live struct {
	preview.Live
	// OnlyNamespaces is nil if the account may list all pods. Otherwise it has the namespaces whose pods were read.
	OnlyNamespaces []string
	// UnreadNamespaces are those of the pods whose labels and annotation the account may not read.
	UnreadNamespaces []string
	// Unknown says what else could not be read.
	Unknown []string

	stored map[cluster.Object]*kubeapply.Object // the manifests' objects; nil if one was not found
}

// Live reads the cluster's objects once, and keeps those of the manifests for Apply. If the account may not list all pods, it
// reads those of the namespaces that guess returns for the routes, as far as it may.
func (c *Client) Live(ctx context.Context, manifests []*kubeapply.Object, guess func([]cluster.Route) []string) (*Live, error) {
	l := &Live{Live: preview.Live{Workloads: map[string][]string{}, SetByHand: map[string][]string{}}}
	l.stored = map[cluster.Object]*kubeapply.Object{}
	for _, m := range manifests {
		l.stored[NameOf(m)] = nil
	}
	routes, err := c.EgressRoutes(ctx)
	if apierrors.IsForbidden(err) {
		err = fmt.Errorf("%w: ask to be added to the Helm value readers", err)
	}
	if err != nil {
		return nil, err
	}
	for i := range routes {
		l.keep(cluster.KindRoute.Named(routes[i].Name), &routes[i])
		if r, errs := objects.Route(&routes[i]); len(errs) == 0 {
			l.Routes = append(l.Routes, r)
		} else {
			l.Unknown = append(l.Unknown,
				"EgressRoute "+routes[i].Name+" is invalid, so its last valid version is in effect, and unknown here")
		}
	}
	switch err := c.each(ctx, "nodes", "", l.add); {
	case apierrors.IsForbidden(err):
		l.Unknown = append(l.Unknown, "you may not list nodes, so their zones and CIDRs are unknown")
	case err != nil:
		return nil, err
	}
	if err := c.each(ctx, "namespaces", "", l.add); err != nil && !apierrors.IsForbidden(err) {
		return nil, err
	}
	var apiServers discoveryv1.EndpointSlice // agents do without it too
	if get(c.slices, "endpointslices", metav1.NamespaceDefault).Name(objects.APIServer).Do(ctx).Into(&apiServers) == nil {
		l.APIServers = objects.APIServers([]objects.Endpoints{objects.EndpointSlice(&apiServers)})
	}
	if err = c.each(ctx, "pods", "", l.add); apierrors.IsForbidden(err) {
		err = c.addOwnPods(ctx, l, guess(l.Routes))
	}
	if err == nil {
		err = c.addWorkloads(ctx, l, manifests)
	}
	if err != nil {
		return nil, err
	}
	return l, c.addMissingNamespaces(ctx, l)
}

// addOwnPods reads the pods of those namespaces in which the account may list them.
func (c *Client) addOwnPods(ctx context.Context, l *Live, namespaces []string) error {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(namespaces))) {
		switch err := c.each(ctx, "pods", name, l.add); {
		case err == nil:
			l.OnlyNamespaces = append(l.OnlyNamespaces, name)
		case !apierrors.IsForbidden(err):
			return err
		}
	}
	if l.OnlyNamespaces == nil {
		return fmt.Errorf("you may not list the pods of the namespaces %q: give yours with --namespace", slices.Compact(namespaces))
	}
	return nil
}

// addMissingNamespaces reads the pods' namespaces one by one, for an account that may not list them.
func (c *Client) addMissingNamespaces(ctx context.Context, l *Live) error {
	has := map[string]bool{}
	for _, n := range l.Namespaces {
		has[n.Name] = true
	}
	names := slices.Clone(l.OnlyNamespaces)
	for i := range l.Pods {
		names = append(names, l.Pods[i].Namespace)
	}
	for _, name := range names {
		if has[name] {
			continue
		}
		has[name] = true
		n := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name}}
		switch err := get(c.core, "namespaces", "").Name(name).Do(ctx).Into(n); {
		case apierrors.IsForbidden(err):
			l.UnreadNamespaces = append(l.UnreadNamespaces, name)
		case err != nil && !apierrors.IsNotFound(err):
			return fmt.Errorf("get the namespace %s: %w", name, err)
		}
		l.add(n)
	}
	return nil
}

// each lists the objects of a core kind in pages.
func (c *Client) each(ctx context.Context, plural, namespace string, add func(runtime.Object)) error {
	pages := pager.New(func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
		return get(c.core, plural, namespace).VersionedParams(&o, metav1.ParameterCodec).Do(ctx).Get()
	})
	err := pages.EachListItem(ctx, metav1.ListOptions{}, func(o runtime.Object) error {
		add(o)
		return nil
	})
	if err != nil {
		return fmt.Errorf("list %s: %w", plural, err)
	}
	return nil
}

// add converts an object. Like the gateways, it leaves out an invalid one.
func (l *Live) add(object runtime.Object) {
	switch o := object.(type) {
	case *corev1.Node:
		if n, errs := objects.Node(o); len(errs) == 0 {
			l.Nodes = append(l.Nodes, n)
		}
	case *corev1.Namespace:
		if n, errs := objects.Namespace(o); len(errs) == 0 {
			l.Namespaces = append(l.Namespaces, n)
			l.keep(cluster.KindNamespace.Named(o.Name), o)
		}
	case *corev1.Pod:
		if p, errs := objects.Pod(o); len(errs) == 0 {
			l.Pods = append(l.Pods, p)
			l.keep(cluster.KindPod.Named(o.Namespace+"/"+o.Name), o)
			l.SetByHand[o.Namespace+"/"+o.Name] = kubeapply.SetByHand(o.ManagedFields)
			l.Workloads[o.Namespace+"/"+o.Name] = workloadsOf(o)
		}
	}
}

// workloadsOf returns the pod's controller, and that one's possible controller. A Deployment names a ReplicaSet, and a CronJob
// names a Job, by adding one suffix to its own name.
func workloadsOf(p *corev1.Pod) []string {
	owner := metav1.GetControllerOfNoCopy(p)
	if owner == nil {
		return nil
	}
	workloads := []string{owner.Kind + "/" + owner.Name}
	if i := strings.LastIndexByte(owner.Name, '-'); i > 0 {
		for _, kind := range map[string][]string{"ReplicaSet": {"Deployment", "Rollout"}, "Job": {"CronJob"}}[owner.Kind] {
			workloads = append(workloads, kind+"/"+owner.Name[:i])
		}
	}
	return workloads
}
