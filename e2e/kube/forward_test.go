package kube_test

import (
	"log/slog"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/host/source/kube"
)

// The API server's refusals of a port-forward are told from others, for their cures are others.
func TestRefusedForwardsAreTold(t *testing.T) {
	admin(t)
	for user, is := range map[string]func(error) bool{"": apierrors.IsNotFound, "nobody": apierrors.IsForbidden} {
		kubeconfig := server.Kubeconfig
		if user != "" {
			kubeconfig = as(t, user)
		}
		client, err := kube.ConnectLikeKubectl(kubeconfig, "", "test", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		forwarder, err := kube.NewForwarder(client.Config())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := forwarder.Get(t.Context(), namespace, "gw-0", 9871, "/status"); !is(err) || !strings.Contains(err.Error(), "pod sallyport/gw-0: ") {
			t.Errorf("user %q: %v", user, err)
		}
	}
}
