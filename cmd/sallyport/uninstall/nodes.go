package uninstall

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/host/source/kube"
)

// unbindPolicies turns the Helm release's admission policies off. These policies keep Kubernetes from removing a node's not-ready
// taint until the node's agent has set the annotation kube.BootIDKey. Helm deletes them last, when the agents are already gone,
// so they would keep new or rebooted nodes tainted.
func (u *Uninstall) unbindPolicies(ctx context.Context) error {
	for _, name := range u.cfg.PolicyBindings {
		err := u.core.Delete().AbsPath("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings", name).Do(ctx).Error()
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete the admission policy binding %s: %w", name, err)
		}
	}
	return nil
}

// freeNodes lets pods be scheduled to the nodes whose agent never became ready. It removes the taint cfg.StartupTaint from all
// nodes. With cfg.ReleaseNodes, it also removes the annotation kube.BootIDKey.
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

// releaseNode removes the annotation kube.BootIDKey. That change also makes Kubernetes try again to remove the not-ready taint.
// Without a change of the Node, its next try can take five minutes.
func (u *Uninstall) releaseNode(ctx context.Context, n *corev1.Node) error {
	if _, annotated := n.Annotations[kube.BootIDKey]; !annotated {
		if !kube.WaitsForAgent(n) {
			return nil
		}
		// The node is still tainted, but has no annotation to remove. Set one first, only so that the Node changes.
		if err := kube.AnnotateBootID(ctx, u.core, n.Name, &n.Status.NodeInfo.BootID); err != nil {
			return err
		}
	}
	return kube.AnnotateBootID(ctx, u.core, n.Name, nil) // nil removes it
}
