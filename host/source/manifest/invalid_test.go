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
