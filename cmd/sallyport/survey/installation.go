package survey

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/host/source/kube"
)

// Installation finds Sallyport's pods.
type Installation interface {
	Pods(ctx context.Context, namespace, labels string) ([]corev1.Pod, error)
	// ReleaseNamespace returns the namespace that the chart was installed in, or "" if that is not known.
	ReleaseNamespace(ctx context.Context) (string, error)
	Release(ctx context.Context, namespace, labels string) kube.Release
}

// componentLabel says what a pod of an installation is: "gateway" or "agent".
const componentLabel = "app.kubernetes.io/component"

// pods returns the installation's pods, or an error if there is none. They must all be in one namespace: anyone who may
// create pods in another can give them Sallyport's labels and an owner of the same name, and such a pod's answers must
// not be trusted.
func (c Config) pods(ctx context.Context, cluster Installation) ([]corev1.Pod, error) {
	namespace := c.Namespace
	if namespace == "" {
		namespace, _ = cluster.ReleaseNamespace(ctx) // without it, all namespaces are searched
	}
	where := "in any namespace"
	if namespace != "" {
		where = "in namespace " + namespace
	}
	pods, err := cluster.Pods(ctx, namespace, c.Selector+","+componentLabel+" in (gateway,agent)")
	switch {
	case apierrors.IsForbidden(err) && namespace == "":
		return nil, fmt.Errorf("%w: give --namespace, or get RBAC permission to list pods in all namespaces", err)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("%w: you need RBAC permission to list pods %s", err, where)
	case err != nil:
		return nil, err
	}
	pods = slices.DeleteFunc(pods, func(p corev1.Pod) bool { return !ownedByChartWorkload(&p) })
	if !slices.ContainsFunc(pods, mayRun) {
		advice := c.adviceWithoutPods(ctx, cluster, namespace)
		return nil, fmt.Errorf("no gateway or agent runs %s (labels %s)\n%s", where, c.Selector, advice)
	}
	var namespaces []string
	for _, p := range pods {
		namespaces = append(namespaces, p.Namespace)
	}
	slices.Sort(namespaces)
	if namespaces = slices.Compact(namespaces); len(namespaces) > 1 {
		return nil, fmt.Errorf("the namespaces %s all have pods with Sallyport's labels, and the release's namespace cannot be read from the CRD: give --namespace", strings.Join(namespaces, ", "))
	}
	return pods, nil
}

// adviceWithoutPods explains why the namespace has no gateway or agent, and what to do.
func (c Config) adviceWithoutPods(ctx context.Context, cluster Installation, namespace string) string {
	crdNamespace, _ := cluster.ReleaseNamespace(ctx) // it is recorded in the CRD, which outlives its release
	if namespace != crdNamespace || crdNamespace == "" {
		r := c.release(ctx, cluster, namespace, nil)
		switch {
		case namespace != "" && len(r.causes()) > 0: // a second release, which does not own the CRD
			return r.withNodes(r.whyNoPods(namespace), false)
		case crdNamespace == "":
			const advice = "is Sallyport installed there? Check with helm list -A, or give --namespace and --selector"
			return r.withNodes(advice, namespace == "")
		}
	}
	r := c.release(ctx, cluster, crdNamespace, nil)
	return r.withNodes(r.whyNoPods(namespace), namespace == crdNamespace)
}

// mayRun is false for a pod whose deletion is overdue. Such a pod stays for as long as its node is down, even after an uninstall.
func mayRun(p corev1.Pod) bool {
	return p.DeletionTimestamp == nil || time.Now().Before(p.DeletionTimestamp.Time)
}

// ownedByChartWorkload reports whether the pod belongs to a StatefulSet or DaemonSet that is named as the chart names it.
func ownedByChartWorkload(p *corev1.Pod) bool {
	component := p.Labels[componentLabel]
	kind := map[string]string{"gateway": "StatefulSet", "agent": "DaemonSet"}[component]
	owner := metav1.GetControllerOf(p)
	isWorkload := owner != nil && owner.Kind == kind && strings.HasPrefix(owner.APIVersion, "apps/")
	return isWorkload && strings.HasSuffix(owner.Name, "-"+component)
}
