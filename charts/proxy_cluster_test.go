package charts_test

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	clusters "github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/proxy"
)

const proxyRoute = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: payments}
spec:
  vip: 192.0.2.10
  namespaceSelector: {matchLabels: {team: network}}
  destinations: [{cidr: 203.0.113.0/24}]
`

// What the chart grants to a proxy's account is what the proxy needs to follow its route, and no more. The range of
// Services comes from the API server.
func TestAProxysAccountSuffices(t *testing.T) {
	server := clusters.TestAPIServer(t)
	r := release{t: t, APIServer: server, namespace: "proxies"}
	r.kubectl("create", "namespace", r.namespace)
	if err := r.helm("install", "--set", "proxies[0].name=payments,proxies[0].route=payments,proxies[0].users=a"); err != nil {
		t.Fatal(err)
	}
	args := r.kubectl("get", "deployment", "egress-sallyport-proxy-payments", "-o", "jsonpath={.spec.template.spec.containers[0].args}")
	services := r.kubectl("get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[0]}")
	if !strings.Contains(args, "--internal-cidr="+services+",") {
		t.Errorf("Services have %s, and the proxy is started by %s", services, args)
	}

	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := server.Account(t.Context(), r.namespace, "egress-sallyport-proxy", file); err != nil {
		t.Fatal(err)
	}
	apply := func(object string) {
		t.Helper()
		if _, err := server.Kubectl(t.Context(), object, "apply", "-f", "-"); err != nil {
			t.Fatal(err)
		}
	}
	apply("{apiVersion: v1, kind: Node, metadata: {name: n1}}")
	as := "--as=system:serviceaccount:" + r.namespace + ":egress-sallyport-proxy"
	for _, resource := range []string{"pods", "secrets", "services", "namespaces"} {
		if out, _ := server.Kubectl(t.Context(), "", "auth", "can-i", "list", resource, "--all-namespaces", as); strings.TrimSpace(out) != "no" {
			t.Errorf("may it list %s? %s", resource, out)
		}
	}
	var log strings.Builder
	client, err := kube.Connect(file, "test", slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	source := kube.NewProxySource(client, r.namespace, false)
	views, done := make(chan cluster.Snapshot, 100), make(chan error)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { done <- source.Run(ctx, func(s cluster.Snapshot) { views <- s }) }()
	// says waits for a view of which the proxy says so; <nil> is that it connects its clients.
	says := func(want string) {
		t.Helper()
		await.Until(t, func() error {
			_, err := proxy.Read(await.From(t, views), "payments", r.namespace)
			if said := fmt.Sprint(err); !strings.Contains(said, want) {
				return fmt.Errorf("the proxy says %s, want %s", said, want)
			}
			return nil
		})
	}
	says("there is no EgressRoute payments")
	apply(proxyRoute)
	says("does not allow namespace proxies")
	r.kubectl("label", "namespace", r.namespace, "team=network")
	says("<nil>")
	r.kubectl("delete", "egressroute", "payments")
	says("there is no EgressRoute payments")
	cancel()
	if err := await.From(t, done); err != nil || log.Len() > 0 {
		t.Errorf("%v: %s", err, log.String())
	}
}
