package kube

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/utils/ptr"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

// Release has the Kubernetes objects of a Helm release that show which pods it should have, and why some are missing.
type Release struct {
	StatefulSets []appsv1.StatefulSet
	DaemonSets   []appsv1.DaemonSet
	// Warnings are the namespace's events of type Warning.
	Warnings []corev1.Event
	// Revisions are the metadata of the Secrets in which Helm records the namespace's releases.
	Revisions []metav1.PartialObjectMetadata
	// ClusterRoles are those of the release. They outlive its namespace, and so show that it was deleted without helm uninstall.
	ClusterRoles []metav1.PartialObjectMetadata
	// Complete is false if a list could not be read, usually for lack of RBAC permissions.
	Complete bool

	// A failure to read the following fields does not affect Complete.

	// Nodes is empty if this account may not list them. NodesErr is any other failure to list them.
	Nodes    []corev1.Node
	NodesErr error
	// NoFailClosedRoute is true only if the routes could be read, or their CRD is gone.
	NoFailClosedRoute bool
	// SkippedPolicy is the name of the admission policy for new nodes, if the API server was seen not to enforce it.
	SkippedPolicy string
	// Cleanup has the arguments with which `kubectl debug` cleans a node. The chart records them on the CRD, which outlives it.
	Cleanup string
}

const (
	wholeObjects = "application/json"
	onlyMetadata = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
)

// Release reads as much of an installation as the client's RBAC permissions allow. labels is the selector of its objects.
func (c *Client) Release(ctx context.Context, namespace, labels string) (r Release) {
	labelled := func(path ...string) *rest.Request {
		return c.core.Get().AbsPath(path...).Param("labelSelector", labels)
	}
	err := errors.Join(
		listItems(ctx, labelled("/apis/apps/v1/namespaces", namespace, "statefulsets"), wholeObjects, &r.StatefulSets),
		listItems(ctx, labelled("/apis/apps/v1/namespaces", namespace, "daemonsets"), wholeObjects, &r.DaemonSets),
		listItems(ctx, get(c.core, "events", namespace).Param("fieldSelector", "type=Warning"), wholeObjects, &r.Warnings),
		listItems(ctx, get(c.core, "secrets", namespace).Param("labelSelector", "owner=helm"), onlyMetadata, &r.Revisions),
		listItems(ctx, labelled("/apis/rbac.authorization.k8s.io/v1/clusterroles"), onlyMetadata, &r.ClusterRoles),
	)
	r.Complete = err == nil

	var nodes corev1.NodeList
	err = get(c.core, "nodes", "").Param("resourceVersion", "0").Do(ctx).Into(&nodes) // "0": from the API server's cache
	if err != nil && !apierrors.IsForbidden(err) {
		r.NodesErr = fmt.Errorf("list Nodes: %w", err)
	}
	r.Nodes = nodes.Items
	routes, err := c.EgressRoutes(ctx)
	if slices.ContainsFunc(routes, func(r v1alpha1.EgressRoute) bool { return ptr.Deref(r.Spec.FailClosed, true) }) {
		r.SkippedPolicy = c.skippedNodePolicy(ctx, labels, r.Nodes)
	} else {
		r.NoFailClosedRoute = err == nil || apierrors.IsNotFound(err)
	}
	recorded, _ := c.crdAnnotations(ctx)
	r.Cleanup = recorded["sallyport.dev/cleanup"]
	return r
}

func listItems[T any](ctx context.Context, request *rest.Request, accept string, items *[]T) error {
	text, err := request.SetHeader("Accept", accept).Do(ctx).Raw()
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &struct{ Items *[]T }{items})
}
