package objects

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/internal/netfilter"
)

func TestAPodThatIsTooLargeIsRefusedInAWord(t *testing.T) {
	labels := func(n int) map[string]string {
		all := map[string]string{}
		for i := range n {
			all[fmt.Sprintf("label-%05d", i)] = "value"
		}
		return all
	}
	for _, c := range []struct {
		what       string
		labels     map[string]string
		annotation string
		field      string // "": it is taken
	}{
		{"as pods are", labels(50), "payments, kyc", ""},
		{"many labels", labels(4000), "payments", ""},
		{"40,000 labels", labels(40_000), "payments", "metadata.labels"},
		{"64 names", nil, strings.Repeat("payments,", 63) + "kyc", ""},
		{"65 names", nil, strings.Repeat("payments,", 64) + "kyc", "metadata.annotations[sallyport.dev/egress-routes]"},
		{"a long text", nil, strings.Repeat("x", 250_000), "metadata.annotations[sallyport.dev/egress-routes]"},
	} {
		var p corev1.Pod
		p.Labels, p.Annotations = c.labels, map[string]string{v1alpha1.RoutesAnnotation: c.annotation}
		var n corev1.Namespace
		n.Labels, n.Annotations = p.Labels, p.Annotations
		if _, errs := Namespace(&n); len(errs) > 0 != (c.field != "") {
			t.Errorf("a namespace with %s: %.300v", c.what, errs)
		}
		pod, errs := Pod(&p)
		switch {
		case c.field == "" && len(errs) > 0:
			t.Errorf("%s: %v", c.what, errs)
		case c.field != "" && (len(errs) != 1 || errs[0].Field != c.field || len(errs[0].Error()) > 200):
			t.Errorf("%s: %d errors, want a short one of %s: %.300v", c.what, len(errs), c.field, errs)
		case c.field != "" && labelBytes(pod.Labels)+len(pod.Annotation) > MostLabelBytes:
			t.Errorf("%s: what is refused is kept all the same", c.what)
		}
	}
}

// wide is a route of destinations that have exceptions and ports each.
func wide(destinations, exceptions, ports int) *v1alpha1.EgressRoute {
	r := &v1alpha1.EgressRoute{Spec: v1alpha1.EgressRouteSpec{VIP: "192.0.2.10", NamespaceSelector: &metav1.LabelSelector{}}}
	for i := range destinations {
		d := v1alpha1.Destination{CIDR: fmt.Sprintf("100.%d.0.0/16", i)}
		for e := range exceptions {
			d.Except = append(d.Except, v1alpha1.CIDR(fmt.Sprintf("100.%d.%d.7/32", i, e)))
		}
		for p := range ports {
			port := int32(1 + 2*p)
			d.Ports = append(d.Ports, v1alpha1.Port{Port: &port})
		}
		r.Spec.Destinations = append(r.Spec.Destinations, d)
	}
	return r
}

func TestARouteOfTooManyPiecesIsRefusedInAWord(t *testing.T) {
	for _, c := range []struct {
		destinations, exceptions, ports int
		taken                           bool
	}{{128, 0, 32, true}, {128, 64, 1, true}, {8, 63, 32, true}, {8, 64, 32, false}, {64, 64, 32, false}} {
		r := wide(c.destinations, c.exceptions, c.ports)
		route, errs := Route(r)
		if c.taken {
			if len(errs) > 0 {
				t.Errorf("%+v: %v", c, errs)
			}
			var targets []netfilter.Target
			for _, d := range route.Destinations {
				target := netfilter.Target{CIDR: d.CIDR, Except: d.Except, Value: 1}
				for _, p := range d.Ports {
					target.Ports = append(target.Ports, netfilter.ProtocolPorts{Protocol: uint8(p.Protocol), Ports: netfilter.Ports{First: p.First, Last: p.Last}})
				}
				targets = append(targets, target)
			}
			if n := len(netfilter.Flatten(targets)); n > MostDestinationRanges {
				t.Errorf("%+v is %d pieces", c, n)
			}
			continue
		}
		if errs := v1alpha1.Validate(r); len(errs) > 0 {
			t.Errorf("%+v: the API refuses it too: %v", c, errs)
		}
		if len(errs) != 1 || errs[0].Field != "spec.destinations" || len(errs[0].Error()) > 300 {
			t.Errorf("%+v: %v", c, errs)
		}
	}
	// What lies around a destination does not cut it.
	r := wide(127, 0, 32)
	r.Spec.Destinations = append(r.Spec.Destinations, v1alpha1.Destination{CIDR: "0.0.0.0/0", Except: wide(1, 64, 0).Spec.Destinations[0].Except})
	if _, errs := Route(r); len(errs) > 0 {
		t.Error(errs)
	}
}

func TestARouteOfTooManyPiecesBlocksWiderOnes(t *testing.T) {
	nested := wide(512, 0, 1)
	for i := range nested.Spec.Destinations {
		nested.Spec.Destinations[i].CIDR = fmt.Sprintf("100.0.0.0/%d", 16-i%2)
	}
	for want, r := range map[string]*v1alpha1.EgressRoute{
		"8 of 100.0.0.0/16, 63 exceptions, 32 ports": wide(8, 63, 32),
		"8 of 100.0.0.0/16, 64 exceptions, 0 ports":  wide(8, 64, 32),
		"64 of 100.0.0.0/16, 0 exceptions, 0 ports":  wide(64, 64, 32),
		"1 of 100.0.0.0/15, 0 exceptions, 0 ports":   nested,
	} {
		r.Spec.PodSelector = &metav1.LabelSelector{}
		blocked, blocks := Salvage(r.Name, r.Spec)
		if !blocks {
			t.Errorf("nothing is blocked, want %s", want)
			continue
		}
		first := blocked.Destinations[0]
		if got := fmt.Sprintf("%d of %s, %d exceptions, %d ports", len(blocked.Destinations), first.CIDR, len(first.Except), len(first.Ports)); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestInternKeepsAFewMegabytesAtMost(t *testing.T) {
	in := NewIntern()
	for i := range 10_000 {
		in.string(fmt.Sprintf("%0*d", 4000, i))
	}
	kept := 0
	for s := range in.strings {
		kept += len(s)
	}
	if kept > maxInternBytes || len(in.strings) == 0 {
		t.Errorf("%d bytes are kept, want at most %d, and some", kept, maxInternBytes)
	}
}
