package objects

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
)

// serviceOf converts a Service with so many ports, and one EndpointSlice of it.
func serviceOf(ports int, change func(*corev1.ServiceSpec), endpoints ...discoveryv1.Endpoint) (cluster.Service, string) {
	s := corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "hooks"}, Spec: corev1.ServiceSpec{
		Type: corev1.ServiceTypeLoadBalancer, LoadBalancerClass: new(v1alpha1.LoadBalancerClass),
	}}
	slice := discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{discoveryv1.LabelServiceName: "hooks"}}, Endpoints: endpoints}
	for i := range int32(ports) {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: fmt.Sprint("p", i), Port: 1 + i})
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: new(fmt.Sprint("p", i)), Port: new(8443 + i)})
	}
	if change != nil {
		change(&s.Spec)
	}
	callbackService, _ := Service(&s)
	services, problems := Services([]CallbackService{callbackService}, []Endpoints{EndpointSlice(&slice)})
	return services[0], fmt.Sprint(problems)
}

func TestTerminatingPodsServeWhereNoneIsReady(t *testing.T) {
	pod := func(addr string, ready, serving, terminating bool) discoveryv1.Endpoint {
		return discoveryv1.Endpoint{Addresses: []string{addr}, Conditions: discoveryv1.EndpointConditions{Ready: &ready, Serving: &serving, Terminating: &terminating}}
	}
	s, _ := serviceOf(1, nil,
		pod("10.244.1.1", false, true, true), pod("10.244.1.2", false, false, true), pod("10.244.1.3", false, false, false),
		pod("2001:db8::1", false, true, true), pod("2001:db8::2", true, true, false))
	if got, want := fmt.Sprint(s.Ports[0].Pods), "[10.244.1.1:8443 [2001:db8::2]:8443]"; got != want {
		t.Errorf("the endpoints are %s, want %s", got, want)
	}
}

func TestWrongSourceRangesAllowNobody(t *testing.T) {
	s, problems := serviceOf(1, func(s *corev1.ServiceSpec) { s.LoadBalancerSourceRanges = []string{"partner"} })
	if s.Sources == nil || len(s.Sources) > 0 || !strings.Contains(problems, "loadBalancerSourceRanges[0]") {
		t.Errorf("sources %#v, problems %s", s.Sources, problems)
	}
}

func TestTheLimitsOfAService(t *testing.T) {
	var pods []discoveryv1.Endpoint
	var ranges []string
	for a := netip.MustParseAddr("10.244.0.1"); len(pods) <= max(MostEndpoints, MostSourceRanges); a = a.Next() {
		pods, ranges = append(pods, discoveryv1.Endpoint{Addresses: []string{a.String()}}), append(ranges, a.String()+"/32")
	}
	affinity := func(s *corev1.ServiceSpec) { s.SessionAffinity = corev1.ServiceAffinityClientIP }
	for over := range 2 {
		check := func(what string, got, limit int, problems string) {
			t.Helper()
			if got != limit || strings.Contains(problems, fmt.Sprint(limit)) != (over == 1) {
				t.Errorf("%d %s: %d are used, and the problems are %s", limit+over, what, got, problems)
			}
		}
		s, problems := serviceOf(MostServicePorts+over, nil)
		check("ports", len(s.Ports), MostServicePorts, problems)
		s, problems = serviceOf(1, func(s *corev1.ServiceSpec) { s.LoadBalancerSourceRanges = ranges[:MostSourceRanges+over] })
		check("ranges", len(s.Sources), MostSourceRanges, problems)
		s, problems = serviceOf(4, nil, pods[:MostEndpoints/4+over]...)
		check("endpoints", 4*len(s.Ports[3].Pods), MostEndpoints, problems)
		s, problems = serviceOf(1, affinity, pods[:MostAffinityEndpoints+over]...)
		check("endpoints with affinity", len(s.Ports[0].Pods), MostAffinityEndpoints, problems)
		if s.Affinity != 3*time.Hour {
			t.Errorf("affinity lasts %s by default", s.Affinity)
		}
	}
}
