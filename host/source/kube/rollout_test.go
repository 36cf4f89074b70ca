package kube

import (
	"strconv"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

func TestOnlyAStoppedPodOfAnotherRevisionLetsARolloutGoOn(t *testing.T) {
	container := func(s corev1.ContainerState) corev1.PodStatus {
		return corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{State: s}}}
	}
	statuses := map[string]corev1.PodStatus{
		"runs":          container(corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}),
		"waits":         container(corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{}}),
		"exited":        container(corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}),
		"unschedulable": {Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse}}},
		"unreported":    {},
	}
	for _, c := range []struct {
		pods, self string
		want       bool
	}{
		{"old:waits old:waits new:runs", "2", true},
		{"old:exited old:exited new:runs", "2", true},
		{"old:unschedulable old:unschedulable new:runs", "2", true},
		{"old:waits new:waits new:runs", "2", true},
		{"old:waits old:runs new:runs", "2", false},
		{"old:runs old:runs new:runs", "2", false},
		{"old:unreported old:unreported new:runs", "2", false},
		{"new:waits new:waits new:runs", "2", false},
		{"old:runs old:runs new:waits", "1", false},
		{"old:waits old:waits new:runs", "an outside gateway", false},
	} {
		var pods []rolloutPod
		for i, text := range strings.Fields(c.pods) {
			revision, state, _ := strings.Cut(text, ":")
			p := corev1.Pod{Status: statuses[state]}
			p.Name = strconv.Itoa(i)
			p.Labels = map[string]string{appsv1.PodIndexLabel: p.Name, appsv1.StatefulSetRevisionLabel: revision}
			pods = append(pods, rolloutPodOf(&p))
		}
		if got := nextIsStopped(pods, c.self); got != c.want {
			t.Errorf("%s, for pod %s: %t", c.pods, c.self, got)
		}
	}
}
