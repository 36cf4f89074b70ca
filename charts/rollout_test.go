package charts_test

import (
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestOnlyKubernetes137GetsAPartition(t *testing.T) {
	for version, want := range map[string]bool{"1.31.0": false, "1.36.4": false, "1.37.0-eks-1a2b3c": true, "1.38.1+k3s1": true} {
		gateways := find(t, render(t, "--kube-version", version), "StatefulSet", "egress-sallyport-gateway")
		_, has, err := unstructured.NestedFieldNoCopy(gateways.Object, "spec", "updateStrategy", "rollingUpdate", "partition")
		if err != nil || has != want {
			t.Errorf("Kubernetes %s: the StatefulSet has a partition: %t, %v", version, has, err)
		}
	}
}
