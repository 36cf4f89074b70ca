package kube_test

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

// With an etcd that is too old, this watch ends with status 504. Controllers of other projects start such watches.
func TestAWatchNeedsNoResourceVersion(t *testing.T) {
	// Another resource's change moves etcd's revision ahead of the API server's cache of Services.
	admin(t).addNode(t, 1)
	var events []byte
	await.Until(t, func() (err error) {
		events, err = server.Get(t.Context(), "/api/v1/services?watch=1&timeoutSeconds=1")
		if err == nil && len(events) == 0 {
			return errors.New("the watch of Services had no event")
		}
		return err
	})
	if !contains(string(events), `"type":"ADDED"`, `"name":"kubernetes"`) || contains(string(events), `"type":"ERROR"`) {
		t.Errorf("the watch did not start with the Service kubernetes: %s", events)
	}
}

// API servers stream a list as the start of a watch, unless they or their etcd are too old.
func TestBothKindsOfListGiveTheWholeState(t *testing.T) {
	skipRepeat(t)
	for _, c := range []struct {
		want  cluster.ListKind
		flags []string
	}{
		{want: cluster.StreamingList}, // the default, which the other tests of this package therefore cover
		{want: cluster.PlainList, flags: []string{"--feature-gates=WatchList=false"}},
	} {
		t.Run(string(c.want), func(t *testing.T) {
			ownServer(t, c.flags...)
			api := admin(t)
			api.addNode(t, 1)
			must(t, api.addPod(t.Context(), pod("a", "n1"), "10.244.1.2", "10.0.0.1"))
			addRoute(t, "payments", "192.0.2.10", "203.0.113.0/24")
			// Only the requests of a service account itself are in the audit log.
			v := watch(t, withTokenOf(t, "sallyport-gateway"), "")
			await.Until(t, func() error {
				if v.delivered() == 0 {
					return fmt.Errorf("the source has delivered no cluster state: %v", v.Problems())
				}
				return nil
			})
			if first := v.since(0)[0]; routes(first) != "payments" || pods(first) != "a@n1" || nodes(first) != "n1" {
				t.Errorf("the first cluster state is incomplete: %+v", first)
			}
			for _, resource := range []string{"pods", "nodes", "namespaces"} {
				var kinds []cluster.ListKind
				await.Until(t, func() (err error) {
					if kinds, err = server.Lists(gatewayAccount, resource); err == nil && len(kinds) == 0 {
						return fmt.Errorf("the audit log has no list of %s", resource)
					}
					return err
				})
				if !slices.Equal(kinds, []cluster.ListKind{c.want}) {
					t.Errorf("lists of %s: %v, want only %v", resource, kinds, c.want)
				}
			}
		})
	}
}

// ownServer replaces the shared API server with a new one until the test ends.
func ownServer(t *testing.T, flags ...string) {
	t.Helper()
	shared := server
	t.Cleanup(func() { server = shared })
	server = cluster.TestAPIServer(t, flags...)
	must(t, install(t.Context()))
}

// withTokenOf returns a kubeconfig that authenticates as one of the release's service accounts.
func withTokenOf(t *testing.T, account string) string {
	t.Helper()
	token, err := server.Kubectl(t.Context(), "", "create", "token", account, "--namespace", namespace)
	must(t, err)
	config, err := clientcmd.LoadFromFile(server.Kubeconfig)
	must(t, err)
	for _, user := range config.AuthInfos {
		user.Token = strings.TrimSpace(token)
	}
	file := filepath.Join(t.TempDir(), "kubeconfig")
	must(t, clientcmd.WriteToFile(*config, file))
	return file
}
