package manifest

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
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
  allocateLoadBalancerNodePorts: false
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
	// An update that narrows the callers takes effect although one of its entries is wrong.
	r.write("service.yaml", hooks+"  loadBalancerSourceRanges: [198.51.100.0/25, 198.51.100.200]\n")
	r.until("fewer callers", func(v cluster.Snapshot) bool {
		return fmt.Sprint(v.Services[0].Sources) == "[198.51.100.0/25]" && len(v.Problems) == 1
	})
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
		{"well, with pods", hooks + "---\n" + hooksPods, "7: Service shop/hooks: spec.ports[port=443]: it has no ready pod"}, // for there is no such Pod
		{"others' may be as they like", others, ""},
		{"another port", strings.Replace(hooks, "port: 443", "port: 8080", 1), "7: Service shop/hooks: spec.ports[port=8080]: EgressRoute payments has no callback on port 8080/tcp"},
		{"no class", strings.Replace(hooks, "  loadBalancerClass: sallyport.dev/vip\n", "", 1), "4: Service shop/hooks: spec.loadBalancerClass: "},
		{"misspelt class", strings.Replace(hooks, "dev/vip", "dev/vips", 1), "6: Service shop/hooks: spec.loadBalancerClass: "},
		{"no such route", strings.Replace(hooks, "payments", "paymnts", 1), "3: Service shop/hooks: metadata.annotations[sallyport.dev/egress-routes]: there is no EgressRoute paymnts"},
		{"spaces around a range", strings.Replace(hooks, "  ports", "  loadBalancerSourceRanges: [' 198.51.100.0/25 ']\n  ports", 1), ""},
		{"protocol in lower case", strings.Replace(hooks, "port: 443", "port: 443, protocol: tcp", 1), `7: Service shop/hooks: spec.ports[0].protocol: Invalid value: "tcp": not a protocol`},
		{"no such port", strings.Replace(hooks, "port: 443", "port: 70000", 1), "7: Service shop/hooks: spec.ports[0].port: Invalid value: 70000: not a port"},
		{"no port", strings.Replace(hooks, "port: 443, ", "", 1), "7: Service shop/hooks: spec.ports[0].port: Required value"},
		{"node ports by default", strings.Replace(hooks, "  allocateLoadBalancerNodePorts: false\n", "", 1), "7: Service shop/hooks: spec.ports: Kubernetes gives the Service node ports"},
		{"the VIP by name", hooks + "  loadBalancerIP: 192.0.2.10\n", ""},
		{"another address", hooks + "  loadBalancerIP: 192.0.2.11\n", `9: Service shop/hooks: spec.loadBalancerIP: "192.0.2.11" is not a VIP`},
		{"misspelt affinity", hooks + "  sessionAffinity: clientIP\n", "9: Service shop/hooks: spec.sessionAffinity: "},
		{"a slice's protocol", hooks + "---\n" + strings.Replace(hooksPods, "port: 8443", "port: 8443, protocol: tcp", 1), "14: EndpointSlice shop/hooks-1: ports[0].protocol: "},
		{"a slice's port name", hooks + "---\n" + strings.Replace(hooksPods, "https", "web", 1), `14: EndpointSlice shop/hooks-1: ports[0].name: Invalid value: "web": Service hooks has no TCP port`},
		{"a slice without its label", hooks + "---\n" + strings.Replace(hooksPods, "service-name", "service", 1), "12: EndpointSlice shop/hooks-1: metadata.labels: "},
		{"a wrong range", strings.Replace(hooks, "  ports", "  loadBalancerSourceRanges: [198.51.100.7]\n  ports", 1), "7: Service shop/hooks: spec.loadBalancerSourceRanges[0]: "},
	} {
		t.Run(test.name, func(t *testing.T) {
			dir := t.TempDir()
			file := filepath.Join(dir, "service.yaml")
			write(t, filepath.Join(dir, "route.yaml"), calledRoute)
			write(t, file, test.text)
			found, err := Check([]string{dir}, nil, nil)
			must(t, err)
			switch all := slices.Concat(found.Problems, found.Notes); {
			case test.want == "" && len(all) == 0:
			case test.want == "" || len(all) != 1 || !strings.HasPrefix(all[0].String(), file+":"+test.want):
				t.Errorf("%v, want %s", all, test.want)
			}
		})
	}
}

// A refused update may have been meant to remove callers.
func TestARefusedUpdateSaysThatCallersAreStillAllowed(t *testing.T) {
	for good, bad := range map[string]string{
		calledRoute: strings.Replace(calledRoute, "198.51.100.0/24", "198.51.100.7", 1),
		hooks:       hooks + "  loadBalancerSourceRanges: 198.51.100.0/25\n",
	} {
		s, in := newStore(), objects.NewIntern()
		for _, text := range []string{good, bad} {
			s.put("a.yaml", parse("a.yaml", []byte(text), in))
		}
		if found := s.snapshot().Problems; len(found) != 1 || !strings.HasSuffix(found[0].Message, "its callers are still allowed") {
			t.Errorf("%s has the problems %v", bad, found)
		}
	}
}

func TestMistakesInARouteGetTheirFix(t *testing.T) {
	for _, test := range []struct{ old, new, want string }{
		{"vip: 192.0.2.10", "vip: [192.0.2.10, '2001:db8::10']", "rename the field to vips"},
		{"[198.51.100.0/24]", "[{cidr: 198.51.100.0/24}]", `write just "198.51.100.0/24", without cidr:`},
		{"  callbacks", "  destinations:\n  - host: *.pay.example\n  callbacks", `a.yaml:8: YAML reads a leading * as an alias: put the wildcard in quotes, as in "*.pay.example"`},
		{"  callbacks", "  destinations: [{host: **.pay.example}]\n  callbacks", `in quotes, as in "**.pay.example"`},
		{"  callbacks", "  destinations: [{hostname: pay.example}]\n  callbacks", "write host, or remove it"},
	} {
		found := parse("a.yaml", []byte(strings.Replace(calledRoute, test.old, test.new, 1)), objects.NewIntern()).problems
		if !strings.Contains(fmt.Sprint(found), test.want) {
			t.Errorf("%s: %v, want %s", test.new, found, test.want)
		}
	}
}
