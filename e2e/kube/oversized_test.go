package kube_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestARouteAboveTheSizeLimitBlocksItsPods(t *testing.T) {
	admin(t).addNode(t, 1)
	var ports, except, destinations []string
	for i := range 32 {
		ports = append(ports, fmt.Sprintf("{port: %d}", 1000+2*i))
	}
	for i := range 16 {
		except = except[:0]
		for j := range 32 {
			except = append(except, fmt.Sprintf("198.18.%d.%d/32", i, 2*j+1))
		}
		destinations = append(destinations, fmt.Sprintf("{cidr: 198.18.%d.0/24, except: [%s], ports: [%s]}", i, strings.Join(except, ", "), strings.Join(ports, ", ")))
	}
	kubectl(t, fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: large},
spec: {vip: 192.0.2.10, namespaceSelector: {}, podSelector: {}, destinations: [%s]}}`, strings.Join(destinations, ", ")), "create", "-f", "-")
	v := watch(t, server.Kubeconfig, "n1")
	await.True(t, "the first view", func() bool { return v.delivered() > 0 })
	if s := v.last(); len(s.Routes) > 0 || len(s.Invalid) != 1 || len(s.Invalid[0].Destinations) != len(destinations) {
		t.Fatalf("the view has the routes %q, and %d that block", routes(s), len(s.Invalid))
	}
	addRoute(t, "large", "192.0.2.10", "198.18.0.0/20")
	await.True(t, "the corrected route", func() bool { return routes(v.last()) == "large" && len(v.last().Invalid) == 0 })
}
