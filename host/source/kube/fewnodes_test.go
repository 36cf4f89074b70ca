package kube

import (
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestWithOutsideGatewaysAnAgentNeedsOnlyItsOwnNode(t *testing.T) {
	for _, outside := range []bool{false, true} {
		s := NewSource(&Client{}, "n1")
		s.WithOutsideGateways = outside
		if err := s.WatchFewNodes("role=egress", nil); err != nil {
			t.Fatal(err)
		}
		own := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
		if err := errors.Join(s.few.own.Replace([]any{own}, ""), s.few.gateways.Replace(nil, "")); err != nil {
			t.Fatal(err)
		}
		if _, _, enough := s.nodeValues(); enough != outside {
			t.Errorf("outside gateways: %t; the own Node is enough: %t", outside, enough)
		}
	}
}
