package kube_test

import (
	"log/slog"
	"testing"

	"github.com/sallyport/sallyport/host/source/kube"
)

// Who may not read it is asked for --namespace.
func TestTheCRDNamesTheReleasesNamespace(t *testing.T) {
	admin(t)
	for kubeconfig, want := range map[string]string{server.Kubeconfig: namespace, as(t, "nobody"): ""} {
		client, err := kube.ConnectLikeKubectl(kubeconfig, "", "test", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := client.ReleaseNamespace(t.Context()); err != nil || got != want {
			t.Errorf("%s: %q, %v, want %q", kubeconfig, got, err, want)
		}
	}
}
