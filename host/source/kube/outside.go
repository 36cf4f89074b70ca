package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

// ConnectLikeKubectl returns a client for a command that runs outside the cluster. It finds the API server as kubectl does: in
// the given kubeconfig file, else in KUBECONFIG, else in ~/.kube/config. An empty context means the current one.
func ConnectLikeKubectl(kubeconfig, context, userAgent string, log *slog.Logger) (*Client, error) {
	return ConnectWithOverrides(kubeconfig, &clientcmd.ConfigOverrides{CurrentContext: context}, userAgent, log)
}

// ConnectWithOverrides is ConnectLikeKubectl with all of kubectl's flags, such as --as.
func ConnectWithOverrides(
	kubeconfig string, overrides *clientcmd.ConfigOverrides, userAgent string, log *slog.Logger,
) (*Client, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = kubeconfig
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, overrides)
	config, err := loader.ClientConfig()
	if err != nil {
		return nil, fmt.Errorf("load the kubeconfig: %w: give --kubeconfig FILE and --context NAME", err)
	}
	c, err := connect(config, userAgent, log)
	if err != nil {
		return nil, err
	}
	c.namespace, _, err = loader.Namespace()
	return c, err
}

// Namespace returns the namespace that kubectl would use without --namespace.
func (c *Client) Namespace() string { return c.namespace }

// Pods lists the pods that match the label selector in the namespace, or in all namespaces if it is "".
func (c *Client) Pods(ctx context.Context, namespace, labels string) ([]corev1.Pod, error) {
	var list corev1.PodList
	if err := get(c.core, "pods", namespace).Param("labelSelector", labels).Do(ctx).Into(&list); err != nil {
		return nil, fmt.Errorf("list pods: %w", err)
	}
	return list.Items, nil
}

// ReleaseNamespace returns the namespace of the Helm release that owns the CRD. It returns "" if the CRD names no
// release, does not exist, or may not be read by this account.
func (c *Client) ReleaseNamespace(ctx context.Context) (string, error) {
	recorded, err := c.crdAnnotations(ctx)
	return recorded["meta.helm.sh/release-namespace"], err
}

// crdAnnotations returns none if the CRD does not exist, or if this account may not read it.
func (c *Client) crdAnnotations(ctx context.Context) (map[string]string, error) {
	crd := v1alpha1.Plural + "." + v1alpha1.Group
	text, err := c.core.Get().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).
		SetHeader("Accept", "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1").Do(ctx).Raw()
	if apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
		return nil, nil
	}
	var read metav1.PartialObjectMetadata
	if err == nil {
		err = json.Unmarshal(text, &read)
	}
	if err != nil {
		return nil, fmt.Errorf("read the CRD %s: %w", crd, err)
	}
	return read.Annotations, nil
}

// Pod returns the named pod, or nil if there is none.
func (c *Client) Pod(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	var pod corev1.Pod
	err := get(c.core, "pods", namespace).Name(name).Do(ctx).Into(&pod)
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("get pod %s/%s: %w: you need RBAC permission to get pods in namespace %s", namespace, name, err, namespace)
	case err != nil:
		return nil, fmt.Errorf("get pod %s/%s: %w", namespace, name, err)
	}
	return &pod, nil
}

// PodView returns a Snapshot with one pod, its namespace and all routes. The Snapshot is empty if the pod does not exist. The
// caller needs only Kubernetes' role `view` in that namespace, and the chart's reader role. Invalid routes are left out.
func (c *Client) PodView(ctx context.Context, namespace, name string) (view cluster.Snapshot, _ error) {
	p, err := c.Pod(ctx, namespace, name)
	if p == nil {
		return view, err
	}
	var n corev1.Namespace
	if err := get(c.core, "namespaces", "").Name(namespace).Do(ctx).Into(&n); err != nil {
		return view, fmt.Errorf("get namespace %s: %w", namespace, err)
	}
	routes, err := c.EgressRoutes(ctx)
	if apierrors.IsForbidden(err) {
		return view, fmt.Errorf("%w: ask the platform team to add you to the Helm value readers", err)
	} else if err != nil {
		return view, err
	}
	pod, podErrs := objects.Pod(p)
	ns, nsErrs := objects.Namespace(&n)
	if errs := slices.Concat(podErrs, nsErrs); len(errs) > 0 {
		return view, fmt.Errorf("pod %s/%s or its namespace is invalid: %w", namespace, name, errs.ToAggregate())
	}
	view = cluster.Snapshot{Pods: []cluster.Pod{pod}, Namespaces: []cluster.Namespace{ns}}
	for i := range routes {
		if r, errs := objects.Route(&routes[i]); len(errs) == 0 {
			r.Reported = objects.Reported(&routes[i]) // what the gateways have written into the route's status
			view.Routes = append(view.Routes, r)
		}
	}
	return view, nil
}

// EgressRoutes lists the cluster's EgressRoutes.
func (c *Client) EgressRoutes(ctx context.Context) ([]v1alpha1.EgressRoute, error) {
	var list v1alpha1.EgressRouteList
	if err := get(c.routes, v1alpha1.Plural, "").Do(ctx).Into(&list); err != nil {
		return nil, fmt.Errorf("list EgressRoutes: %w", err)
	}
	return list.Items, nil
}

func get(client *rest.RESTClient, plural, namespace string) *rest.Request {
	return client.Get().NamespaceIfScoped(namespace, namespace != "").Resource(plural)
}
