package kube_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/kube"
)

// runPluginAccount runs the account as the agent of a new Node does.
func runPluginAccount(t *testing.T, node string) *kube.PluginAccount {
	kubectl(t, "{apiVersion: v1, kind: Node, metadata: {name: "+node+"}}", "create", "-f", "-")
	quiet := slog.New(slog.DiscardHandler)
	client, err := kube.Connect(as(t, agentAccount), "test", quiet)
	must(t, err)
	account, err := kube.NewPluginAccount(client, types.NamespacedName{Namespace: namespace, Name: "sallyport-cni"}, "sallyport-agent", node, quiet)
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	t.Cleanup(func() {
		cancel()
		running.Wait()
	})
	running.Go(func() { account.Run(ctx, func() {}) })
	return account
}

func TestThePluginsTokenReadsLittleAndEndsWithItsNode(t *testing.T) {
	account := runPluginAccount(t, "tokens")
	await.True(t, "the plugin has a token", func() bool { return account.Access().Token != "" })
	get := func(path string) error {
		_, err := server.Kubectl(t.Context(), "", "--kubeconfig=/dev/null", "--server="+account.Access().Server,
			"--insecure-skip-tls-verify", "--token="+account.Access().Token, "get", "--raw", path)
		return err
	}
	for path, want := range map[string]string{
		"/apis/sallyport.dev/v1alpha1/egressroutes": "<nil>",
		"/api/v1/namespaces/default":                "<nil>",
		"/api/v1/namespaces/default/pods/none":      "NotFound",
		"/api/v1/pods":                              "Forbidden",
		"/api/v1/nodes/tokens":                      "Forbidden",
		"/api/v1/namespaces/default/secrets/none":   "Forbidden",
	} {
		if got := fmt.Sprint(get(path)); !strings.Contains(got, want) {
			t.Errorf("GET %s: %s, want %s", path, got, want)
		}
	}
	kubectl(t, "", "delete", "node", "tokens")
	await.True(t, "the token is refused", func() bool { return strings.Contains(fmt.Sprint(get("/api/v1/namespaces/default")), "logged in") })
	if account.Access().Uninstalled {
		t.Error("a deleted Node counts as an uninstall")
	}
	t.Cleanup(func() { must(t, install(context.WithoutCancel(t.Context()))) })
	kubectl(t, "", "-n", namespace, "delete", "daemonset", "sallyport-agent")
	await.True(t, "the agent sees the uninstall", func() bool { return account.Access().Uninstalled })
}
