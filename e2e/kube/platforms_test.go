package kube_test

import (
	"context"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"
)

const chartFolder = "../../charts/sallyport"

// template is the pod that a workload of the release would start.
type template struct {
	Metadata json.RawMessage `json:"metadata"`
	Spec     json.RawMessage `json:"spec"`
}

// Each platform's values install, and the API server admits the pods that come of them where the
// namespace has the label that the guide gives it, and nowhere that enforces less.
func TestThePodsOfEachPlatformAreAdmitted(t *testing.T) {
	files, err := filepath.Glob(chartFolder + "/platforms/*.yaml")
	if err != nil || len(files) < 8 {
		t.Fatalf("%v, %v", files, err)
	}
	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(name, func(t *testing.T) {
			if file != files[0] {
				skipRepeat(t)
			}
			namespace := "on-" + name
			kubectl(t, "", "create", "namespace", namespace)
			t.Cleanup(func() { kubectl(t, "", "delete", "namespace", namespace, "--wait=false") })
			if _, err := server.Helm(t.Context(), "install", name, chartFolder, "-n", namespace, "-f", file,
				"--set", "gateway.vips={192.0.2.10},crds.install=false,fullnameOverride="+namespace); err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() {
				if _, err := server.Helm(context.Background(), "uninstall", name, "-n", namespace, "--no-hooks"); err != nil {
					t.Error(err)
				}
			})
			if name == "gke" { // no controller counts here
				kubectl(t, "", "-n", namespace, "patch", "resourcequota", namespace+"-priority", "--subresource=status", "--type=merge", "-p", `{"status":{"hard":{"pods":"1G"},"used":{"pods":"0"}}}`)
			}
			for kind, workload := range map[string]string{"statefulset": "gateway", "daemonset": "agent"} {
				var of struct{ Spec struct{ Template template } }
				text, err := server.Kubectl(t.Context(), "", "-n", namespace, "get", kind, namespace+"-"+workload, "-o", "json")
				if err == nil {
					err = json.Unmarshal([]byte(text), &of)
				}
				if err != nil {
					t.Fatal(err)
				}
				pod, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Pod", "metadata": of.Spec.Template.Metadata, "spec": of.Spec.Template.Spec})
				if err != nil {
					t.Fatal(err)
				}
				named := strings.Replace(string(pod), `"metadata":{`, `"metadata":{"generateName":"p-",`, 1)
				for level, admitted := range map[string]bool{"privileged": true, "baseline": false, "restricted": false} {
					kubectl(t, "", "label", "--overwrite", "namespace", namespace, "pod-security.kubernetes.io/enforce="+level)
					_, err := server.Kubectl(t.Context(), named, "-n", namespace, "create", "--dry-run=server", "-f", "-")
					if (err == nil) != admitted || err != nil && !strings.Contains(err.Error(), "violates PodSecurity") {
						t.Errorf("the pod of %s where %s is enforced: %v", workload, level, err)
					}
				}
			}
		})
	}
}
