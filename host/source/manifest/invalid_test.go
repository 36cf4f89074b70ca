package manifest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
)

func TestWhatCanBeReadOfAnInvalidRoute(t *testing.T) {
	const all = "namespaceSelector: {}, podSelector: {}, "
	for spec, want := range map[string]string{
		all + "destinations: [{cidr: 203.0.113.0/24}, {cidr: 198.51.100.7/24}, {cidr: 192.88.99.1}, {cidr: x}, {host: a.example}]": "203.0.113.0/24 [] [];198.51.100.0/24 [] [];192.88.99.1/32 [] [];",
		all + "exclusiv: true, destinations: [{cidr: 0.0.0.0/0, except: [10.0.0.0/8], ports: [{port: 443}]}]":                      "0.0.0.0/0 [10.0.0.0/8] [443/tcp];",
		all + "destinations: [{cidr: 203.0.113.0/24, ports: [{port: 70000}]}]":                                                     "203.0.113.0/24 [] [];",
		all + "audit: 7, destinations: [{cidr: 203.0.113.0/24}]":                                                                   "203.0.113.0/24 [] [];",
		all + "failClosed: false, destinations: [{cidr: 198.51.100.7/24}]":                                                         "",
		all + "destinations: [{cidr: 203.0.113.0/24}]":                                                                             "",
		"namespaceSelector: {}, destinations: [{cidr: 198.51.100.7/24}]":                                                           "",
		"namespaceSelector: {}, podSelector: {matchLabel: {a: b}}, destinations: [{cidr: 203.0.113.0/24}]":                         "",
		"namespaceSelector: {matchLabels: {a: 1}}, podSelector: {}, destinations: [{cidr: 203.0.113.0/24}]":                        "",
		"namespaceSelector: {matchExpressions: [{key: a, operator: Is}]}, podSelector: {}, destinations: [{cidr: 203.0.113.0/24}]": "",
	} {
		s := newStore()
		text := "{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: a}, spec: {vip: 192.0.2.10, " + spec + "}}"
		for _, version := range []string{text, text + "{"} { // the second is no YAML
			s.put("a.yaml", parse("a.yaml", []byte(version), objects.Intern{}))
			var got strings.Builder
			for _, r := range s.snapshot().Invalid {
				for _, d := range r.Destinations {
					fmt.Fprint(&got, d.CIDR, " ", d.Except, " ", d.Ports, ";")
				}
			}
			if got.String() != want {
				t.Errorf("%s blocks %q, want %q", version, got.String(), want)
			}
		}
	}
}

func TestARouteWithAnOddHeaderIsUsedOrFailsClosed(t *testing.T) {
	const spec = "spec: {vip: 192.0.2.10, namespaceSelector: {}, podSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}"
	for header, valid := range map[string]bool{
		"apiVersion: sallyport.dev/v1alpha1, metadata: {name: a, namespace: shop}": true,
		"apiVersion: sallyport.dev/v1alpha1, metadata: {name: Not_A_Name}":         false,
		"apiVersion: sallyport.dev/v1alpha1, metadata: {}":                         false,
		"apiVersion: sallyport.dev/v1, metadata: {name: a}":                        false,
	} {
		s := newStore()
		s.put("a.yaml", parse("a.yaml", []byte("{kind: EgressRoute, "+header+", "+spec+"}"), objects.Intern{}))
		snap := s.snapshot()
		if len(snap.Routes)+len(snap.Invalid) != 1 || (len(snap.Routes) == 1) != valid || (len(snap.Problems) == 0) != valid {
			t.Errorf("%s gives %d routes and %d that block, with the problems %v", header, len(snap.Routes), len(snap.Invalid), snap.Problems)
		}
	}
}

func TestARouteWhoseNameIsTakenBlocksItsPods(t *testing.T) {
	const route = `{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: bank},
  spec: {vip: 192.0.2.10, namespaceSelector: {}, podSelector: {matchLabels: {app: %s}}, destinations: [{cidr: %s}]}}`
	const pod = `{apiVersion: v1, kind: Pod, metadata: {name: b, namespace: shop, labels: {app: b}}, spec: {nodeName: n1}, status: {podIP: 10.244.1.10}}`
	s := newStore()
	s.put("a.yaml", parse("a.yaml", fmt.Appendf(nil, route, "a", "203.0.113.0/24"), objects.NewIntern()))
	s.put("b.yaml", parse("b.yaml", fmt.Appendf(nil, route, "b", "198.51.100.0/24"), objects.NewIntern()))
	s.put("pod.yaml", parse("pod.yaml", []byte(pod), objects.NewIntern()))
	plan := cluster.DeletedRoutes{}.WithBlockingRoutes(&cluster.Builder{}, s.snapshot(), cluster.Plan{})
	if len(plan.Pods) != 1 {
		t.Fatalf("the plan has the pods %+v, want b", plan.Pods)
	}
	if r := plan.Routes[plan.Pods[0].Routes[0]]; !r.BlocksOnly || r.Destinations[0].CIDR.String() != "198.51.100.0/24" {
		t.Errorf("b has the route %+v", r)
	}
}
