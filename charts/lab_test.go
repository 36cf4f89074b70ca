package charts_test

import (
	"maps"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestLabsGiveTheProgramsTheChartsCapabilities(t *testing.T) {
	unseen := maps.Clone(lab.Capabilities)
	for _, u := range render(t, append(proxies(t, wholeProxy), bgp(onePeer)...)...) {
		if !slices.Contains([]string{"StatefulSet", "DaemonSet", "Deployment"}, u.GetKind()) {
			continue
		}
		for _, c := range containers(t, u) {
			name := c["name"].(string)
			add, _, _ := unstructured.NestedStringSlice(c, "securityContext", "capabilities", "add")
			if inLab, run := lab.Capabilities[name]; run && !slices.Equal(add, inLab) {
				t.Errorf("%s: the chart adds %v, and labs give it %v: change lab.Capabilities", name, add, inLab)
			}
			delete(unseen, name)
		}
	}
	for name := range unseen {
		t.Errorf("the chart has no container %s", name)
	}
}
