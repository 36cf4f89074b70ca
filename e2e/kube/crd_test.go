package kube_test

import (
	"log/slog"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/api/v1alpha1/routetest"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/kube"
)

// What Validate refuses the API server refuses by the CRD's rules, and nothing else.
func TestTheCRDRefusesWhatIsWrong(t *testing.T) {
	admin(t)
	refusesWhatIsWrong(t, server.Kubeconfig)
}

func refusesWhatIsWrong(t *testing.T, kubeconfig string) {
	client, err := kube.Connect(kubeconfig, "sallyport-test", slog.New(slog.DiscardHandler))
	must(t, err)
	for _, c := range routetest.Cases() {
		t.Run(c.Name, func(t *testing.T) {
			manifest, err := yaml.YAMLToJSON([]byte(c.Manifest()))
			must(t, err)
			// A busy server gives up a request after a while.
			var refused error
			await.Until(t, func() error {
				refused = client.Routes().Post().Resource(v1alpha1.Plural).Param("dryRun", "All").SetHeader("Content-Type", "application/json").
					Body(manifest).Do(t.Context()).Error()
				if apierrors.IsInvalid(refused) {
					return nil
				}
				return refused
			})
			if wrong := c.Wrong != "" && !c.OursOnly; (refused != nil) != wrong {
				t.Errorf("refused: %v, want %t", refused, wrong)
			}
		})
	}
}
