package uninstall

import (
	"context"
	"encoding/json"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

// clearServiceStatus removes the VIPs from the status of all Services with Sallyport's loadBalancerClass. If another Helm
// release of Sallyport serves some of those Services, its gateways write the status again.
func (u *Uninstall) clearServiceStatus(ctx context.Context) error {
	var services corev1.ServiceList
	err := u.core.Get().Resource("services").Param("fieldSelector", "spec.type=LoadBalancer").Do(ctx).Into(&services)
	if err != nil {
		return fmt.Errorf("list the Services: %w", err)
	}
	for i := range services.Items {
		s := &services.Items[i]
		class := s.Spec.LoadBalancerClass
		isOurs := class != nil && *class == v1alpha1.LoadBalancerClass
		if !isOurs || len(s.Status.LoadBalancer.Ingress) == 0 {
			continue
		}
		// With the UID, the patch fails if another Service has taken the name since the list was read.
		noIngress := map[string]any{"loadBalancer": map[string]any{"ingress": nil}}
		patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": s.UID}, "status": noIngress})
		if err != nil {
			return err
		}
		request := u.core.Patch(types.MergePatchType).Namespace(s.Namespace).Resource("services").Name(s.Name)
		err = request.SubResource("status").Body(patch).Do(ctx).Error()
		switch {
		case apierrors.IsNotFound(err) || apierrors.IsConflict(err):
			continue
		case err != nil:
			return fmt.Errorf("remove the VIP from the status of Service %s/%s: %w", s.Namespace, s.Name, err)
		}
		u.log.Info("removed the VIP from the Service's status", "service", s.Namespace+"/"+s.Name)
	}
	return nil
}
