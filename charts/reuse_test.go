package charts_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// addedValues has the values that each release has added, the newest first.
var addedValues = [][]string{
	{"admissionPolicies"},
	{"gateway.groupLabel"},
	{"gateway.outsideAPI"},
	{"gateway.outside"},
	{"agent.startupTaint", "agent.watchAllNodes", "gateway.fairShares", "gateway.previousReplicas", "readers"},
	{"agent.bpfDir", "agent.liftMemlock", "cloud", "detectPlatform", "gateway.bgp", "gateway.segmentPort", "gateway.spread", "gateway.spreadDelaySeconds"},
	{"agent.requestRetry", "names", "priorityClassQuota", "proxies", "securityContextConstraints", "uninstall.hooks"},
}

// A cluster that is always upgraded with --reuse-values has only the values of the release that it was installed with.
func TestReusedValuesRenderOrNameTheOption(t *testing.T) {
	var values map[string]any
	if err := yaml.Unmarshal([]byte(page(t, chart+"/values.yaml")), &values); err != nil {
		t.Fatal(err)
	}
	old := filepath.Join(t.TempDir(), chart)
	if err := os.CopyFS(old, os.DirFS(chart)); err != nil {
		t.Fatal(err)
	}
	for _, added := range addedValues {
		for _, path := range added {
			unstructured.RemoveNestedField(values, strings.Split(path, ".")...)
		}
		text, err := yaml.Marshal(values)
		if err == nil {
			err = os.WriteFile(filepath.Join(old, "values.yaml"), text, 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		_, err = helm(t, "template", "egress", old, "--kube-version", "1.34", "--set", "gateway.vips={192.0.2.10},gossip.existingSecret=theirs")
		if err != nil && !strings.Contains(err.Error(), "--reset-then-reuse-values") {
			t.Errorf("without %v and later values: %v", added, err)
		}
	}
}
