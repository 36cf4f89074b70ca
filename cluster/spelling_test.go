package cluster

import (
	"net/netip"
	"testing"
)

func TestOnlyKeysThatResembleTheAnnotationAreMisspelt(t *testing.T) {
	for key, misspelt := range map[string]bool{
		"sallyport.dev/egress-route": true, "sallyport.dev/egressRoutes": true, "sallyport.dev/route": true, "sallyport.io/egress-routes": true,
		"salyport.dev/egress-routes": true, "sallyport/egress_routes": true, "Sallyport.dev/Egress-Routes": true,
		annotation: false, "example.dev/egress-routes": false, "sallyport.dev/electorate": false, "sallyport.dev/rotated": false,
		"sallyport.dev/allow-deletion": false, "sallyport": false, "": false,
	} {
		if got := MisspeltKey(map[string]string{key: "payments", "team": "shop"}); (got != "") != misspelt {
			t.Errorf("%q: the misspelt key is %q", key, got)
		}
		if got := MisspeltKey(map[string]string{key: "payments", annotation: ""}); got != "" {
			t.Errorf("%q is reported beside the right key", got)
		}
	}
}

func TestAMisspeltKeyLeavesAPodRouteless(t *testing.T) {
	const key = "sallyport.dev/egress-route"
	for _, c := range []struct{ pod, namespace string }{{pod: key}, {namespace: key}} {
		s := Snapshot{
			Pods:       []Pod{{Namespace: "shop", Name: "web", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}, MisspeltKey: c.pod}},
			Namespaces: []Namespace{{Name: "shop", MisspeltKey: c.namespace}},
		}
		if _, found := Build(s, nil); len(RoutelessPods(s.Pods, found)) == 0 {
			t.Errorf("%+v: the pod is not held", c)
		}
	}
}

func TestTheKeyAsALabelLeavesAPodRouteless(t *testing.T) {
	labels := map[string]string{annotation: "payments"}
	for _, c := range []struct{ pod, namespace map[string]string }{{pod: labels}, {namespace: labels}} {
		s := Snapshot{
			Pods:       []Pod{{Namespace: "shop", Name: "web", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.2")}, Labels: c.pod}},
			Namespaces: []Namespace{{Name: "shop", Labels: c.namespace}},
		}
		if _, found := Build(s, nil); len(RoutelessPods(s.Pods, found)) == 0 {
			t.Errorf("%+v: the pod is not held", c)
		}
		s.Routes = []Route{{
			Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Destinations: []Destination{{CIDR: netip.MustParsePrefix("203.0.113.0/24")}},
			NamespaceSelector: Selector{MatchLabels: c.namespace}, PodSelector: &Selector{MatchLabels: c.pod},
		}}
		if _, found := Build(s, nil); len(RoutelessPods(s.Pods, found)) > 0 {
			t.Errorf("%+v: the pod is held, although a route selects by the label", c)
		}
	}
}
