package cluster

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestLabelsThatPodsDoNotHave(t *testing.T) {
	const namespace = "io.kubernetes.pod.namespace"
	for _, c := range []struct {
		selector Selector
		pod      map[string]string
		want     string
	}{
		{selector: Selector{MatchLabels: map[string]string{"app": "shop"}}},
		{selector: Selector{MatchLabels: map[string]string{namespace: "shop"}}, want: "kubernetes.io/metadata.name: NAME"},
		{selector: Selector{Expressions: []Requirement{{Key: namespace, Operator: In, Values: []string{"shop"}}}}, want: "no pod has the label " + namespace},
		{selector: Selector{Expressions: []Requirement{{Key: namespace, Operator: NotIn, Values: []string{"shop"}}}}},
		{selector: Selector{MatchLabels: map[string]string{"kubernetes.io/metadata.name": "shop"}}, want: "a namespace label"},
		{selector: Selector{MatchLabels: map[string]string{"kubernetes.io/metadata.name": "shop"}}, pod: map[string]string{"kubernetes.io/metadata.name": "shop"}},
		{selector: Selector{MatchLabels: map[string]string{"io.cilium.k8s.namespace.labels.team": "a"}}, want: "put the label itself"},
		{selector: Selector{MatchLabels: map[string]string{"io.cilium.k8s.policy.serviceaccount": "a"}}, want: "kubectl get pods --show-labels"},
	} {
		_, found := Build(Snapshot{
			Routes:     []Route{{Name: "r", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, PodSelector: &c.selector}},
			Namespaces: []Namespace{{Name: "shop"}}, Pods: []Pod{{Namespace: "shop", Name: "p", Labels: c.pod}},
		}, nil)
		if got := fmt.Sprint(found); (len(found) > 0) != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("%+v: %s, want %q", c.selector, got, c.want)
		}
	}
}
