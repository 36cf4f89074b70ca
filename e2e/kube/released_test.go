package kube_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/host/source/kube"
)

// Routes that a release took are in users' clusters and repositories.
func TestTheCRDTakesReleasedRoutes(t *testing.T) {
	admin(t)
	takesReleasedRoutes(t, server.Kubeconfig)
}

func takesReleasedRoutes(t *testing.T, kubeconfig string) {
	client, err := kube.Connect(kubeconfig, "sallyport-test", slog.New(slog.DiscardHandler))
	must(t, err)
	released.Each(t, "manifests", func(t *testing.T, path string) {
		text, err := os.ReadFile(filepath.Join(path, "routes.yaml"))
		must(t, err)
		for one := range strings.SplitSeq(string(text), "\n---\n") {
			manifest, err := yaml.YAMLToJSON([]byte(one))
			must(t, err)
			if err := client.Routes().Post().Resource(v1alpha1.Plural).Param("dryRun", "All").SetHeader("Content-Type", "application/json").
				Body(manifest).Do(t.Context()).Error(); err != nil {
				t.Errorf("%v: %s", err, one)
			}
		}
	})
}
