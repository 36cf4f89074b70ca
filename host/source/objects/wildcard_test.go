package objects

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

func TestAWildcardOfARegistryIsRefused(t *testing.T) {
	for host, wide := range map[string]bool{"*.co.uk": true, "*.com.br": true, "*.partner.co.uk": false, "*.pay.example": false, "api.co.uk": false} {
		r := &v1alpha1.EgressRoute{Spec: v1alpha1.EgressRouteSpec{VIP: "192.0.2.10", NamespaceSelector: &metav1.LabelSelector{}, Destinations: []v1alpha1.Destination{{Host: host}}}}
		_, errs := Route(r)
		if wide != (len(errs) > 0) || wide && !strings.Contains(errs.ToAggregate().Error(), "spec.destinations[0].host") {
			t.Errorf("%s: %v", host, errs)
		}
	}
}
