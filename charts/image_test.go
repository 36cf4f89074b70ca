package charts_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

const unpublished = "ghcr.io/sallyport/sallyport"

// withEveryContainer adds the optional containers that use the image.
var withEveryContainer = []string{"-f", "../examples/routed-values.yaml", "--set", `gateway.vips={198.51.100.10\,routed},gateway.bgp.cover=null`,
	"--set", "proxies[0].name=payments,proxies[0].route=payments,proxies[0].users=a,cluster.internalCIDRs={10.96.0.0/12}"}

// workloads returns the objects that start pods.
func workloads(objects []unstructured.Unstructured) []unstructured.Unstructured {
	return slices.DeleteFunc(objects, func(u unstructured.Unstructured) bool {
		return !slices.Contains([]string{"StatefulSet", "DaemonSet", "Deployment", "Job"}, u.GetKind())
	})
}

func TestNodesPullOnlyAnImageThatAValueNames(t *testing.T) {
	digest := "sha256:" + strings.Repeat("0", 64)
	for values, want := range map[string]string{
		"logLevel=info":                                      unpublished + ":0.0.0-dev Never",
		"image.repository=" + unpublished:                    unpublished + ":0.0.0-dev Never", // as --reuse-values can carry it
		"image.tag=mine":                                     unpublished + ":mine Never",
		"image.tag=0.0.0-dev":                                unpublished + ":0.0.0-dev Never",
		"image.digest=" + digest:                             unpublished + "@" + digest + " Never",
		"image.pullPolicy=Always":                            unpublished + ":0.0.0-dev Never",
		"image.tag=mirrored,image.repository=" + unpublished: unpublished + ":mirrored IfNotPresent",
		"image.repository=example.com/s":                     "example.com/s:0.0.0-dev IfNotPresent",
	} {
		seen := 0
		for _, u := range workloads(render(t, append([]string{"--set", values}, withEveryContainer...)...)) {
			for _, c := range containers(t, u) {
				seen++
				if got := fmt.Sprint(c["image"], " ", c["imagePullPolicy"]); got != want {
					t.Errorf("%s: container %s has %s, want %s", values, c["name"], got, want)
				}
			}
		}
		if seen != 7 {
			t.Errorf("%s: %d containers", values, seen)
		}
	}
}

// packaged returns a copy of the chart with a repository, as `make dist` writes it.
func packaged(t *testing.T, repository string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), chart)
	values := strings.Replace(page(t, chart+"/values.yaml"), "  repository: null\n", "  repository: "+repository+"\n", 1)
	err := os.CopyFS(dir, os.DirFS(chart))
	if err == nil {
		err = os.WriteFile(filepath.Join(dir, "values.yaml"), []byte(values), 0o644)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func anUpgradeKeepsTheUsersImage(r release) {
	t := r.t
	const reuse = "--reset-then-reuse-values"
	dist := packaged(t, "example.com/s")
	for _, step := range []struct {
		chart   string
		options []string
		refused bool
		want    string
	}{
		{chart, []string{"--set", "image.tag=mirrored"}, false, unpublished + ":mirrored"},
		{chart, []string{"--reuse-values"}, false, unpublished + ":mirrored"},
		{dist, []string{"--set", "image.tag=one"}, false, "example.com/s:one"},
		{chart, []string{reuse}, true, "example.com/s:one"},
		{chart, []string{"--reset-values"}, true, "example.com/s:one"},
		{dist, []string{reuse}, false, "example.com/s:one"},
		{chart, []string{reuse, "--set", "image.repository=" + unpublished}, false, unpublished + ":one"},
	} {
		_, err := r.Helm(t.Context(), slices.Concat([]string{"upgrade", "egress", step.chart, "-n", r.namespace, "--set", "gateway.vips={192.0.2.10}"}, r.options, step.options)...)
		if (err != nil) != step.refused || (err != nil && !strings.Contains(err.Error(), "which is not published")) {
			t.Errorf("%s %v: want it refused: %t, got %v", step.chart, step.options, step.refused, err)
		}
		if got := r.kubectl("get", "daemonset", r.namespace+"-agent", "-o=jsonpath={.spec.template.spec.containers[0].image}"); got != step.want {
			t.Fatalf("%s %v: the agents have the image %s, want %s", step.chart, step.options, got, step.want)
		}
	}
}
