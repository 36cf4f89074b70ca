package uninstall

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/host/source/kube"
)

// unbindPolicies turns the Helm release's admission policies off. They keep a node's not-ready taint until its agent has set the
// annotation kube.BootIDKey. Helm deletes them last, so they would keep nodes tainted that will never get an agent.
func (u *Uninstall) unbindPolicies(ctx context.Context) error {
	for _, name := range u.cfg.PolicyBindings {
		err := u.core.Delete().AbsPath("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings", name).Do(ctx).Error()
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete the admission policy binding %s: %w", name, err)
		}
	}
	return nil
}

// freeNodes removes the startup taint and the agents' annotation from all nodes, so that pods can be scheduled to the nodes whose
// agent never became ready.
func (u *Uninstall) freeNodes(ctx context.Context) error {
	if u.cfg.StartupTaint == "" && !u.cfg.ReleaseNodes {
		return nil
	}
	var nodes corev1.NodeList
	if err := u.core.Get().Resource("nodes").Do(ctx).Into(&nodes); err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}
	var errs []error
	for i := range nodes.Items {
		n := &nodes.Items[i]
		errs = append(errs, kube.Untaint(ctx, u.core, n.Name, n.Spec.Taints, u.cfg.StartupTaint, u.log))
		if u.cfg.ReleaseNodes {
			errs = append(errs, u.releaseNode(ctx, n))
		}
	}
	return errors.Join(errs...)
}

// releaseNode removes the annotation kube.BootIDKey. If the node has no such annotation but is still tainted, releaseNode sets
// the annotation first and then removes it, only to change the Node.
func (u *Uninstall) releaseNode(ctx context.Context, n *corev1.Node) error {
	if _, annotated := n.Annotations[kube.BootIDKey]; !annotated {
		if !kube.WaitsForAgent(n) {
			return nil
		}
		// Kubernetes tries again to remove its taint only when the Node changes, which can take five minutes.
		if err := kube.AnnotateBootID(ctx, u.core, n.Name, &n.Status.NodeInfo.BootID); err != nil {
			return err
		}
	}
	return kube.AnnotateBootID(ctx, u.core, n.Name, nil)
}
