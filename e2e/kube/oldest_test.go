package kube_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// An older API server has other CEL libraries and cost estimates, and lacks newer fields.
func TestTheOldestKubernetesTakesTheChart(t *testing.T) {
	skipRepeat(t)
	if _, err := exec.LookPath("micromamba"); err != nil {
		t.Skip("needs micromamba, which downloads that API server")
	}
	chart, err := os.ReadFile(chartFolder + "/Chart.yaml")
	must(t, err)
	oldest := regexp.MustCompile(`(?m)^kubeVersion: ">=(\d+\.\d+)\.`).FindStringSubmatch(string(chart))
	if oldest == nil {
		t.Fatal("Chart.yaml names no oldest version of Kubernetes")
	}
	programs, err := cluster.WithAPIServerOf(t.Context(), oldest[1], t.Output())
	must(t, err)
	s := policyAPI{cluster.TestAPIServerFrom(t, programs)}
	if version := s.do(t, "", "get", "--raw", "/version"); !strings.Contains(version, `"v`+oldest[1]+".") {
		t.Fatalf("the API server is not %s: %s", oldest[1], version)
	}
	helm := func(verb string, options ...string) string {
		t.Helper()
		out, err := s.Helm(t.Context(), append([]string{verb, "sallyport", chartFolder, "-n", namespace}, options...)...)
		must(t, err)
		return out
	}

	helm("install", "--create-namespace", "--set", "gateway.vips={192.0.2.10}")
	s.do(t, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	t.Run("wrong routes are refused", func(t *testing.T) { refusesWhatIsWrong(t, s.Kubeconfig) })
	t.Run("released routes are accepted", func(t *testing.T) { takesReleasedRoutes(t, s.Kubeconfig) })

	// Helm creates no hook here, and only warns of a field that the API server does not know.
	everything := helm("template", "--dry-run=server", "-f", "../../examples/proxy-values.yaml", "-f", "../../examples/routed-values.yaml",
		"--set", "fullnameOverride=other,gossip.existingSecret=theirs,allowlist.expose=true,priorityClassQuota=true,cluster.internalCIDRs={10.96.0.0/12}")
	s.do(t, everything, "apply", "--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict", "-f-")

	values := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(values, []byte(policyValues), 0o644))
	helm("upgrade", "-f", values)
	t.Run("only nodes that get an agent are held", s.holdsNewNodes)
	t.Run("an agent releases its own node and changes nothing else", s.releasesItsNode)
	t.Run("objects in use are not deleted", s.refusesDeletions)
	t.Run("a pod with hostNetwork cannot name a route", s.refusesHostNetwork)
	t.Run("a Service gets no VIP and no node port past its route", s.guardsServices)
	t.Run("a policy without its agents holds no node", s.letsGoWithoutAgents)
}
