package uninstall

import (
	"context"
	"errors"
	"fmt"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
)

// gateLabel is a label that no node has. The chart's cleanup pods have it in their nodeSelector, so that none runs before an
// uninstall has begun.
const gateLabel = "sallyport.dev/uninstall"

// errNotHook means that the release's hooks were applied as ordinary objects.
var errNotHook = errors.New("nothing is uninstalled")

// checkIsHook returns errNotHook if this process was not started by an uninstall. The process runs in a Job that is the chart's
// pre-delete hook. To detect misuse, the chart also has a ConfigMap with the name of the cleanup DaemonSet. That ConfigMap is a
// post-delete hook, so Helm creates it only after the Job. If it exists already, somebody has applied the whole output of
// `helm template`, hooks included.
func (u *Uninstall) checkIsHook(ctx context.Context) error {
	err := u.core.Get().Namespace(u.cfg.Namespace).Resource("configmaps").Name(u.cfg.Cleanup).Do(ctx).Error()
	switch {
	case err == nil:
		return fmt.Errorf("%w: this Job is a Helm hook, but was applied as an ordinary object: leave hooks out with `helm template --no-hooks` or uninstall.hooks=false. "+
			"If you do want to uninstall, delete ConfigMap %s and start this Job again", errNotHook, u.cfg.Cleanup)
	case apierrors.IsNotFound(err):
		return nil
	}
	return fmt.Errorf("read ConfigMap %s: %w", u.cfg.Cleanup, err)
}

// startCleanupPods removes gateLabel from the DaemonSet's nodeSelector, which starts the cleanup pods. It reports whether the
// label was already gone.
func (u *Uninstall) startCleanupPods(ctx context.Context, set *appsv1.DaemonSet) (alreadyStarted bool, err error) {
	if set.Spec.Template.Spec.NodeSelector[gateLabel] == "" {
		return true, nil
	}
	patch := fmt.Appendf(nil, `{"spec":{"template":{"spec":{"nodeSelector":{%q:null}}}}}`, gateLabel)
	request := u.apps.Patch(types.MergePatchType).Namespace(u.cfg.Namespace).Resource("daemonsets").Name(u.cfg.Cleanup)
	err = request.Body(patch).Do(ctx).Error()
	if err != nil {
		return false, fmt.Errorf("start DaemonSet %s: %w", u.cfg.Cleanup, err)
	}
	return false, nil
}
