package objects

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestAPodIPMayBeASubnet(t *testing.T) {
	for ips, want := range map[string]string{
		"10.89.0.0/22":            "1024 addresses []",
		"10.89.1.0/30 fd00::/120": "260 addresses []",
		"10.89.1.0/24 10.89.1.7":  "256 addresses []",
		"10.89.1.7 10.89.1.0/24":  "already has an address",
		"10.89.0.0/21":            "4 to 1,024",
		"10.89.1.0/31":            "4 to 1,024",
		"fd00::/64":               "4 to 1,024",
		"10.89.1.7/24":            "10.89.1.7 for one container, or 10.89.1.0/24",
		"10.89.1.0/":              "not a subnet",
		"127.0.0.0/24":            "not a subnet",
		"::ffff:10.89.1.0/120":    "not a subnet",
	} {
		var p corev1.Pod
		for ip := range strings.FieldsSeq(ips) {
			p.Status.PodIPs = append(p.Status.PodIPs, corev1.PodIP{IP: ip})
		}
		pod, errs := Pod(&p)
		if got := fmt.Sprintf("%d addresses %v", len(pod.Addrs), errs); !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %q", ips, got, want)
		}
	}
}

func TestASubnetInPodIPCountsBesidePodIPs(t *testing.T) {
	for _, listed := range [][]corev1.PodIP{{{IP: "fd00::/120"}}, {{IP: "10.89.1.0/24"}, {IP: "fd00::/120"}}} {
		if pod, errs := Pod(&corev1.Pod{Status: corev1.PodStatus{PodIP: "10.89.1.0/24", PodIPs: listed}}); len(pod.Subnets) != 2 || len(errs) > 0 {
			t.Errorf("with the podIPs %v, the subnets are %v: %v", listed, pod.Subnets, errs)
		}
	}
}
