package charts_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// Each values file for a platform is one that the schema takes, and has nothing that is so anyway.
func TestPlatformsRender(t *testing.T) {
	files, err := filepath.Glob(chart + "/platforms/*.yaml")
	if err != nil || len(files) < 8 {
		t.Fatalf("%v, %v", files, err)
	}
	plain := fmt.Sprint(render(t))
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			if fmt.Sprint(render(t, "-f", file)) == plain {
				t.Error("changes nothing")
			}
		})
	}
}

func TestPodRangesAreNobodysDestination(t *testing.T) {
	objects := render(t, "--set", "cluster.internalCIDRs={10.96.0.0/12,10.1.0.0/16},cluster.podCIDRs={10.244.0.0/16,10.1.0.0/16}")
	for name, kind := range map[string]string{"gateway": "StatefulSet", "agent": "DaemonSet"} {
		if _, args := arguments(t, containers(t, find(t, objects, kind, "egress-sallyport-"+name))[0]); !slices.Contains(args, "--internal-cidr=10.96.0.0/12,10.1.0.0/16") ||
			!slices.Contains(args, "--pod-pool=10.244.0.0/16,10.1.0.0/16") {
			t.Errorf("%s: %v", name, args)
		}
	}
}

// A gateway stays on a node that is lost, and none is put on one.
func TestNoGatewayIsPutOnALostNode(t *testing.T) {
	tolerations, _, _ := unstructured.NestedSlice(find(t, render(t), "StatefulSet", "egress-sallyport-gateway").Object, "spec", "template", "spec", "tolerations")
	lost := 0
	for _, one := range tolerations {
		toleration := one.(map[string]any)
		if strings.HasPrefix(toleration["key"].(string), "node.kubernetes.io/") {
			lost++
			if toleration["effect"] != "NoExecute" {
				t.Errorf("%v lets the scheduler put one there", toleration)
			}
		}
	}
	if lost != 2 {
		t.Errorf("%v", tolerations)
	}
}

func TestNullMeansNoTolerations(t *testing.T) {
	gateways := find(t, render(t, "--set", "gateway.tolerations=null"), "StatefulSet", "egress-sallyport-gateway")
	if tolerations, _, _ := unstructured.NestedSlice(gateways.Object, "spec", "template", "spec", "tolerations"); len(tolerations) > 0 {
		t.Errorf("%v", tolerations)
	}
}

func TestTheNodesAddressIsNotOfTheFirstFamilyAlone(t *testing.T) {
	objects := render(t)
	for name, kind := range map[string]string{"gateway": "StatefulSet", "agent": "DaemonSet"} {
		env, _, _ := unstructured.NestedSlice(containers(t, find(t, objects, kind, "egress-sallyport-"+name))[0], "env")
		if !slices.ContainsFunc(env, func(e any) bool {
			path, _, _ := unstructured.NestedString(e.(map[string]any), "valueFrom", "fieldRef", "fieldPath")
			return e.(map[string]any)["name"] == "SALLYPORT_NODE_IP" && path == "status.hostIPs"
		}) {
			t.Errorf("%s: %v", name, env)
		}
	}
}

// Constraints are for all pods, or there is no uninstall.
func TestEveryAccountMayUseTheConstraints(t *testing.T) {
	objects := render(t, "--set", "securityContextConstraints=privileged")
	binding := find(t, objects, "RoleBinding", "egress-sallyport-scc")
	if role, _, _ := unstructured.NestedString(binding.Object, "roleRef", "name"); role != "system:openshift:scc:privileged" {
		t.Errorf("binds %s", role)
	}
	bound := map[string]bool{}
	subjects, _, _ := unstructured.NestedSlice(binding.Object, "subjects")
	for _, s := range subjects {
		bound[s.(map[string]any)["name"].(string)] = true
	}
	pods := 0
	for _, u := range objects {
		if account, has, _ := unstructured.NestedString(u.Object, "spec", "template", "spec", "serviceAccountName"); has {
			pods++
			if !bound[account] {
				t.Errorf("%s %s is started by %s, which may not", u.GetKind(), u.GetName(), account)
			}
		}
	}
	if pods != 4 {
		t.Errorf("%d workloads", pods)
	}
}

func TestAQuotaForThePriorityClass(t *testing.T) {
	for _, u := range render(t) {
		if u.GetKind() == "ResourceQuota" {
			t.Error("there is a ResourceQuota that nobody asked for")
		}
	}
	quota := find(t, render(t, "--set", "priorityClassQuota=true,priorityClassName=ours"), "ResourceQuota", "egress-sallyport-priority")
	if scope, _, _ := unstructured.NestedSlice(quota.Object, "spec", "scopeSelector", "matchExpressions"); len(scope) != 1 || !strings.Contains(fmt.Sprint(scope), "[ours]") {
		t.Errorf("scope %v", scope)
	}
}

// Where a Pod Security Standard refuses the pods, an installation that waits for them says nothing until it fails.
func TestWhoInstallsByAPageHasANamespaceThatTakesThePods(t *testing.T) {
	top, _ := filepath.Glob("../docs/*.md")
	nested, _ := filepath.Glob("../docs/*/*.md")
	pages := slices.Concat(top, nested)
	if len(pages) < 30 {
		t.Fatalf("the manual has only the pages %v", pages)
	}
	seen := 0
	for _, file := range append(pages, readme, "../README.md") {
		if before, _, installs := strings.Cut(page(t, file), "\nhelm upgrade --install sallyport charts/"); installs {
			seen++
			if !strings.Contains(before, "\nkubectl label namespace sallyport pod-security.kubernetes.io/enforce=privileged") {
				t.Errorf("%s installs into a namespace without the label", file)
			}
		}
	}
	if seen < 2 {
		t.Errorf("only %d pages install", seen)
	}
}

// Argo CD gives Helm the cluster's APIs, but no access to its objects.
func TestRenderingForCiliumNeedsItsValues(t *testing.T) {
	for options, refused := range map[string]bool{
		"":                                       true,
		"-f " + chart + "/platforms/cilium.yaml": false,
		"--set agent.bpfDir=/sys/fs/bpf":         true,
		"--set detectPlatform=false":             false,
		"--is-upgrade":                           false, // as helm diff renders a release
	} {
		_, err := rendering(t, append(strings.Fields(options), "--api-versions", "cilium.io/v2/CiliumNode")...)
		if (err != nil) != refused || (refused && !strings.Contains(err.Error(), "platforms/cilium.yaml")) {
			t.Errorf("%q: got %v, want a refusal: %t", options, err, refused)
		}
	}
}
