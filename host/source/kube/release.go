package kube

import (
	"context"
	"encoding/json"
	"errors"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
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
	// Waiting are the nodes that stay tainted until their agent has rules. A failure to list them does not affect Complete.
	Waiting []corev1.Node
	// Complete is false if a list could not be read, usually for lack of RBAC permissions.
	Complete bool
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
	r.Waiting = c.waitingNodes(ctx)
	return r
}

func listItems[T any](ctx context.Context, request *rest.Request, accept string, items *[]T) error {
	text, err := request.SetHeader("Accept", accept).Do(ctx).Raw()
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &struct{ Items *[]T }{items})
}
