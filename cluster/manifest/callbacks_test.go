package manifest

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

const calledRoute = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata: {name: payments}
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  callbacks:
  - {from: [198.51.100.0/24], ports: [{port: 443}]}
`

const hooks = `apiVersion: v1
kind: Service
metadata: {name: hooks, namespace: shop, annotations: {sallyport.dev/egress-routes: payments}}
spec:
  type: LoadBalancer
  loadBalancerClass: sallyport.dev/vip
  ports: [{name: https, port: 443, targetPort: 8443}]
`

const hooksPods = `apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: hooks-1, namespace: shop, labels: {kubernetes.io/service-name: hooks}}
addressType: IPv4
ports: [{name: https, port: 8443}]
endpoints:
- {addresses: [10.244.1.10]}
- {addresses: [10.244.1.11], conditions: {ready: false}}
`

func servicesOf(s cluster.Snapshot) string {
	var all []string
	for _, s := range s.Services {
		all = append(all, fmt.Sprint(s.Namespace, "/", s.Name, s.Ports))
	}
	return strings.Join(all, " ")
}

func TestAFolderHasTheServicesThatAnswerAtVIPs(t *testing.T) {
	r := start(t, t.TempDir())
	r.write("service.yaml", hooks)
	r.write("slice.yaml", hooksPods)
	r.write("others.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: web, namespace: shop}\nspec: {ports: [{port: 80}]}\n")
	const well = "shop/hooks[{tcp 443 [10.244.1.10:8443]}]"
	r.until("the Service with its ready pod", func(v cluster.Snapshot) bool { return servicesOf(v) == well && len(v.Problems) == 0 })

	// What is broken stays what it was.
	r.write("service.yaml", strings.Replace(hooks, "port: 443", "port: https", 1))
	r.until("a broken Service", func(v cluster.Snapshot) bool { return servicesOf(v) == well && len(v.Problems) == 1 })
	// Who takes the class off means it.
	r.write("service.yaml", strings.Replace(hooks, "  loadBalancerClass: sallyport.dev/vip\n", "", 1))
	r.until("a Service of no class", func(v cluster.Snapshot) bool {
		return servicesOf(v) == "" && len(v.Problems) == 1 && strings.Contains(v.Problems[0].String(), "service.yaml:4: Service shop/hooks: spec.loadBalancerClass: ")
	})
}

func TestCheckJudgesServicesThatAnswerAtVIPs(t *testing.T) {
	others := strings.NewReplacer("sallyport.dev/egress-routes", "metallb.io/pool", "sallyport.dev/vip", "metallb.io/metallb",
		"port: 443", "port: https", "spec:", "spec:\n  another: field").Replace(hooks)
	for _, test := range []struct{ name, text, want string }{
		{"well", hooks, ""},
		{"well, with pods", hooks + "---\n" + hooksPods, "7: Service shop/hooks: spec.ports[port=443]: no pod of its own address is ready"}, // for there is no such Pod
		{"others' may be as they like", others, ""},
		{"another port", strings.Replace(hooks, "port: 443", "port: 8080", 1), "7: Service shop/hooks: spec.ports[port=8080]: EgressRoute payments has no callback on port 8080/tcp"},
		{"no class", strings.Replace(hooks, "  loadBalancerClass: sallyport.dev/vip\n", "", 1), "4: Service shop/hooks: spec.loadBalancerClass: "},
		{"misspelt class", strings.Replace(hooks, "dev/vip", "dev/vips", 1), "6: Service shop/hooks: spec.loadBalancerClass: "},
		{"no such route", strings.Replace(hooks, "payments", "paymnts", 1), "3: Service shop/hooks: metadata.annotations[sallyport.dev/egress-routes]: there is no EgressRoute paymnts"},
		{"a wrong range", strings.Replace(hooks, "  ports", "  loadBalancerSourceRanges: [198.51.100.7]\n  ports", 1), "7: Service shop/hooks: spec.loadBalancerSourceRanges[0]: "},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "service.yaml")
			write(t, filepath.Join(dir, "route.yaml"), calledRoute)
			write(t, file, test.text)
			found, err := Check([]string{dir}, nil, nil)
			must(t, err)
			switch {
			case test.want == "" && len(found.Problems) == 0:
			case test.want == "" || len(found.Problems) != 1 || !strings.HasPrefix(found.Problems[0].String(), file+":"+test.want):
				t.Errorf("%v, want %s", found.Problems, test.want)
			}
		})
	}
}
