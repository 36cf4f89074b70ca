package cluster

import (
	"fmt"
	"net/netip"
	"testing"
)

func TestSelectorsThatSelectNothing(t *testing.T) {
	labels := func(key, value string) Selector { return Selector{MatchLabels: map[string]string{key: value}} }
	const (
		noNamespace = "EgressRoute r: spec.namespaceSelector: matches no namespace"
		noPod       = "EgressRoute r: spec.podSelector: matches no pod"
	)
	pods := []Pod{{Namespace: "shop", Name: "web", Labels: map[string]string{"app": "web"}}}
	namespaces := []Namespace{{Name: "shop", Labels: map[string]string{"team": "a"}}, {Name: "empty", Labels: map[string]string{"team": "b"}}}
	for name, c := range map[string]struct {
		namespaces Selector
		pods       *Selector
		view       Snapshot
		want       []string
	}{
		"one pod":                          {labels("team", "a"), new(labels("app", "web")), Snapshot{Pods: pods, Namespaces: namespaces}, nil},
		"by annotation":                    {Selector{}, nil, Snapshot{Pods: pods, Namespaces: namespaces}, nil},
		"a misspelt pod":                   {Selector{}, new(labels("app", "webb")), Snapshot{Pods: pods, Namespaces: namespaces}, []string{noPod}},
		"a pod that is not admitted":       {labels("team", "b"), new(labels("app", "web")), Snapshot{Pods: pods, Namespaces: namespaces}, []string{noPod}},
		"a misspelt namespace":             {labels("team", "c"), new(labels("app", "web")), Snapshot{Pods: pods, Namespaces: namespaces}, []string{noNamespace}},
		"a misspelt namespace, annotation": {labels("team", "c"), nil, Snapshot{Pods: pods, Namespaces: namespaces}, []string{noNamespace}},
		"a namespace that is not known":    {labels("team", "a"), new(labels("app", "web")), Snapshot{Pods: pods, Namespaces: namespaces[1:]}, []string{noNamespace}},
		"nobody yet":                       {labels("team", "c"), new(labels("app", "web")), Snapshot{}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c.view.Routes = []Route{{Name: "r", VIPs: []netip.Addr{addr("192.0.2.10")}, NamespaceSelector: c.namespaces, PodSelector: c.pods}}
			wantProblems(t, Notes(c.view), c.want...)
		})
	}
}

func TestTooManyWildcardsAreNoted(t *testing.T) {
	route := func(name string, wildcards int) Route {
		r := Route{Name: name, VIPs: []netip.Addr{addr("192.0.2.10")}}
		for i := range wildcards {
			r.Destinations = append(r.Destinations, Destination{Host: fmt.Sprintf("**.p%d.example", i)})
		}
		return r
	}
	wantProblems(t, Notes(Snapshot{Routes: []Route{route("a", 40), route("b", 40)}})) // the routes share their rules
	wantProblems(t, Notes(Snapshot{Routes: []Route{route("a", 1), route("b", 45)}}), "EgressRoute b: spec.destinations: the wildcards of all routes need")
}
