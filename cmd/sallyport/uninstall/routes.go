package uninstall

import (
	"context"
	"encoding/json"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

const routesPath = "/apis/" + v1alpha1.Group + "/v1alpha1/" + v1alpha1.Plural

// unbindOutside revokes the RBAC permissions of the gateways outside the cluster. Those gateways survive the uninstall, and
// would otherwise make the routes Ready again.
func (u *Uninstall) unbindOutside(ctx context.Context) error {
	if u.cfg.OutsideBinding == "" {
		return nil
	}
	err := u.core.Delete().AbsPath("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", u.cfg.OutsideBinding).Do(ctx).Error()
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete ClusterRoleBinding %s: %w", u.cfg.OutsideBinding, err)
	}
	return nil
}

// markRoutes sets the status of every EgressRoute to Uninstalled. That includes routes whose VIP the gateways did not have,
// because the gateways have written a status for those too.
func (u *Uninstall) markRoutes(ctx context.Context) error {
	text, err := u.core.Get().AbsPath(routesPath).Do(ctx).Raw()
	if apierrors.IsNotFound(err) { // the CRD is gone
		return nil
	}
	var routes v1alpha1.EgressRouteList
	if err == nil {
		err = json.Unmarshal(text, &routes)
	}
	if err != nil {
		return fmt.Errorf("list the EgressRoutes: %w", err)
	}
	for i := range routes.Items {
		r := &routes.Items[i]
		if err := u.markRoute(ctx, r); err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("write the status of EgressRoute %s: %w", r.Name, err)
		}
	}
	return nil
}

// markRoute sets one route's conditions Programmed and Ready to False, and removes Accepted and Dropping. It keeps the
// conditions that other controllers have added.
func (u *Uninstall) markRoute(ctx context.Context, r *v1alpha1.EgressRoute) error {
	conditions := &r.Status.Conditions
	meta.RemoveStatusCondition(conditions, v1alpha1.Accepted)
	meta.RemoveStatusCondition(conditions, v1alpha1.Dropping)
	changed := false
	for _, name := range []string{v1alpha1.Programmed, v1alpha1.Ready} {
		changed = meta.SetStatusCondition(conditions, metav1.Condition{
			Type: name, Status: metav1.ConditionFalse, ObservedGeneration: r.Generation,
			Reason:  "Uninstalled",
			Message: "an uninstall has removed the gateways: the route's pods use their node's IP once that node is clean",
		}) || changed
	}
	if !changed {
		return nil
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": r.ResourceVersion},
		"status":   map[string]any{"conditions": conditions, "holder": "", "pods": 0},
	})
	if err != nil {
		return err
	}
	return u.core.Patch(types.MergePatchType).AbsPath(routesPath, r.Name, "status").Body(patch).Do(ctx).Error()
}
