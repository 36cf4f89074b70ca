package uninstall

import (
	"context"
	"errors"
	"fmt"
	"slices"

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
// nodes. With cfg.ReleaseNodes, it also removes the annotation kube.BootIDKey from the clean nodes. The others keep it, so that
// `kubectl sallyport status` finds them later.
func (u *Uninstall) freeNodes(ctx context.Context, p *progress) error {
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
		if !u.cfg.ReleaseNodes {
			continue
		}
		dirty := kube.HadAgent(n) && !p.clean[n.Name]
		if dirty && !slices.Contains(p.absent, n.Name) {
			p.excluded = append(p.excluded, n.Name)
		}
		errs = append(errs, u.releaseNode(ctx, n, dirty))
	}
	return errors.Join(errs...)
}

// releaseNode frees a waiting node. Unless the node is dirty, it also removes the annotation kube.BootIDKey.
func (u *Uninstall) releaseNode(ctx context.Context, n *corev1.Node, dirty bool) error {
	waits := kube.WaitsForAgent(n)
	if waits {
		// A change of the Node makes Kubernetes try again to remove the taint. Without one, its next try can take five minutes.
		if err := kube.AnnotateBootID(ctx, u.core, n.Name, &n.Status.NodeInfo.BootID); err != nil {
			return err
		}
	}
	if !dirty && (waits || kube.HadAgent(n)) {
		return kube.AnnotateBootID(ctx, u.core, n.Name, nil) // nil removes it
	}
	return nil
}

// logDirtyNodes names the nodes that were not cleaned. Helm prints the Job's log.
func (u *Uninstall) logDirtyNodes(p progress) {
	advice := "clean it later, see Uninstall in docs/operations.md"
	if u.cfg.ReleaseNodes {
		advice = "kubectl sallyport status prints the command that cleans it"
	}
	for _, node := range p.absent {
		u.log.Warn("node is not ready and was skipped", "node", node, "fix", advice)
	}
	for _, node := range p.excluded {
		u.log.Warn("node has had an agent, but uninstall.nodeSelector or uninstall.affinity excludes it", "node", node, "fix", advice)
	}
}
