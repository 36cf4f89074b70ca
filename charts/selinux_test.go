package charts_test

import (
	"fmt"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func seLinuxOptions(workload unstructured.Unstructured) string {
	options, _, _ := unstructured.NestedMap(workload.Object, "spec", "template", "spec", "securityContext", "seLinuxOptions")
	return fmt.Sprint(options)
}

// The other pods must stay confined: the Pod Security level "baseline" forbids spc_t.
func TestExactlyThePodsWithHostPathsAreNotConfined(t *testing.T) {
	for values, withHostPaths := range map[string]string{
		`logLevel="info"`:                   "map[type:spc_t]",
		`seLinuxOptions=null`:               "map[type:spc_t]",
		`seLinuxOptions={}`:                 "map[]",
		`seLinuxOptions={"type":"super_t"}`: "map[type:super_t]",
		`seLinuxOptions={"level":"s0"}`:     "map[level:s0]",
	} {
		all := workloads(render(t, append([]string{"--set-json", values}, withEveryContainer...)...))
		if len(all) != 5 {
			t.Errorf("%s: %d workloads", values, len(all))
		}
		for _, u := range all {
			want := "map[]"
			if strings.Contains(fmt.Sprint(u.Object), "hostPath:") {
				want = withHostPaths
			}
			if got := seLinuxOptions(u); got != want {
				t.Errorf("%s: %s has the SELinux options %s, want %s", values, u.GetName(), got, want)
			}
		}
	}
}

func TestAnUpgradeLabelsOnlyAgentsThatNeedIt(t *testing.T) {
	const none, usual = "seLinuxOptions={}", "seLinuxOptions=null"
	for _, c := range []struct {
		before, after string
		ready         int64
		want          string
	}{
		{none, usual, 3, "map[]"},
		{none, usual, 0, "map[type:spc_t]"},
		{none, `seLinuxOptions={"type":"spc_t"}`, 3, "map[type:spc_t]"},
		{usual, usual, 3, "map[type:spc_t]"},
	} {
		kubeconfig := runningAs(t, func(u *unstructured.Unstructured) { u.Object["status"] = map[string]any{"numberReady": c.ready} }, "--set-json", c.before)
		objects := render(t, "--dry-run=server", "--kubeconfig", kubeconfig, "--set-json", c.after)
		if got := seLinuxOptions(find(t, objects, "DaemonSet", "egress-sallyport-agent")); got != c.want {
			t.Errorf("%+v: the agents get %s", c, got)
		}
	}
}
