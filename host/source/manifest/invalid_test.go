package manifest

import (
	"fmt"
	"strings"
	"testing"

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
