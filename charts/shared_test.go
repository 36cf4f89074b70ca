package charts_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// renderedKinds are the chart's kinds by API version. Helm 4 needs the server to know them all.
var renderedKinds = map[string][]string{
	"v1":                              {"ConfigMap", "ResourceQuota", "Secret", "Service", "ServiceAccount"},
	"apps/v1":                         {"DaemonSet", "StatefulSet"},
	"policy/v1":                       {"PodDisruptionBudget"},
	"rbac.authorization.k8s.io/v1":    {"ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"},
	"admissionregistration.k8s.io/v1": {"ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"},
	"apiextensions.k8s.io/v1":         {"CustomResourceDefinition"},
}

// running is a kubeconfig of a server that has what the options render, and knows as much of
// the API as a template's lookup asks for.
func running(t *testing.T, options ...string) string {
	t.Helper()
	return runningAs(t, func(*unstructured.Unstructured) {}, options...)
}

// runningAs is like running, but lets the caller change each object.
func runningAs(t *testing.T, change func(*unstructured.Unstructured), options ...string) string {
	t.Helper()
	answers := map[string]any{
		"/version": map[string]any{"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
		"/api":     map[string]any{"kind": "APIVersions", "versions": []string{"v1"}},
	}
	var groups []any
	for version, kinds := range renderedKinds {
		var resources []any
		for _, kind := range kinds {
			resources = append(resources, map[string]any{"name": strings.ToLower(kind) + "s", "kind": kind, "namespaced": true, "verbs": []string{"get"}})
		}
		path := "/api/"
		if group, number, has := strings.Cut(version, "/"); has {
			path = "/apis/"
			groups = append(groups, map[string]any{"name": group, "versions": []any{map[string]any{"groupVersion": version, "version": number}}})
		}
		answers[path+version] = map[string]any{"kind": "APIResourceList", "groupVersion": version, "resources": resources}
	}
	answers["/apis"] = map[string]any{"kind": "APIGroupList", "groups": groups}
	for _, u := range render(t, options...) {
		change(&unstructured.Unstructured{Object: u.Object})
		answers["/apis/apps/v1/namespaces/sally/"+strings.ToLower(u.GetKind())+"s/"+u.GetName()] = u.Object
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		answer, has := answers[r.URL.Path]
		w.Header().Set("Content-Type", "application/json")
		if !has {
			w.WriteHeader(http.StatusNotFound)
			answer = map[string]any{"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": http.StatusNotFound}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "kubeconfig")
	config := `{apiVersion: v1, kind: Config, current-context: it, contexts: [{name: it, context: {cluster: it}}], clusters: [{name: it, cluster: {server: "` + server.URL + `"}}]}`
	if err := os.WriteFile(file, []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	return file
}

// What one program has to have as the others have it is not changed while they are restarted.
func TestWhatAllShareIsNotChangedUnderWay(t *testing.T) {
	kubeconfig := running(t)
	for change, want := range map[string]string{
		"gossip.port=7974":        "gossip.port: 7964 cannot become 7974 while gateways run",
		"replication.port=7975":   "replication.port: 7965 cannot become 7975",
		"tunnel.port=4794":        "tunnel.port: 4793 cannot become 4794",
		"tunnel.vni=16777215":     "tunnel.vni: 51 cannot become 16777215",
		"tunnel.device=sally1":    "tunnel.device: sally0 cannot become sally1",
		"kernel.markMask=0xe000":  "kernel.markMask: 0x1f00 cannot become 0xe000",
		"kernel.tableBase=5400":   "kernel.tableBase: 5300 cannot become 5400",
		"kernel.rulePriority=96":  "kernel.rulePriority: 95 cannot become 96",
		"gateway.timing=wan":      "",
		"names.port=7967":         "",
		"agent.cni.enabled=false": "",
		"agent.cni.enabled=false,agent.cni.confDir=,agent.cni.binDir=": "First upgrade with agent.cni.enabled=false alone",
	} {
		_, err := rendering(t, "--dry-run=server", "--kubeconfig", kubeconfig, "--set", change)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", change, err)
		}
	}
	without := []string{"--set", "agent.cni.enabled=false,agent.cni.confDir=,agent.cni.binDir="}
	if _, err := rendering(t, append(without, "--dry-run=server", "--kubeconfig", running(t, "--set", "agent.cni.enabled=false"))...); err != nil {
		t.Errorf("once the plugin is gone: %v", err)
	}
}
