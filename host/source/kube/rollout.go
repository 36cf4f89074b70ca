package kube

import (
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// A StatefulSet's rolling update replaces the next pod only when the previous one is ready. A gateway normally is not ready
// while a VIP lacks a holder, because stopping another gateway would cost a vote in the leader election. This file tells
// whether the next pod to be replaced is down anyway, in which case the gateway need not wait.

// rolloutPod is a gateway's pod, as its StatefulSet's rollout sees it.
type rolloutPod struct {
	name     string
	index    int
	revision string
	// stopped is true if the scheduler has found no node for the pod, or the kubelet says that no container runs.
	stopped bool
}

func rolloutPodOf(p *corev1.Pod) rolloutPod {
	// Outside a StatefulSet the label is missing. All pods then have index 0, so none counts as the next.
	index, _ := strconv.Atoi(p.Labels[appsv1.PodIndexLabel])
	containers := p.Status.ContainerStatuses
	runs := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	unschedulable := func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse
	}
	return rolloutPod{
		name: p.Name, index: index, revision: p.Labels[appsv1.StatefulSetRevisionLabel],
		stopped: slices.ContainsFunc(p.Status.Conditions, unschedulable) || len(containers) > 0 && !slices.ContainsFunc(containers, runs),
	}
}

// nextIsStopped reports whether a rollout that has replaced the pod self would next replace a stopped pod. A rollout goes
// from the highest index to the lowest.
func nextIsStopped(pods []rolloutPod, self string) bool {
	own := slices.IndexFunc(pods, func(p rolloutPod) bool { return p.name == self })
	if own < 0 {
		return false
	}
	next := rolloutPod{index: -1}
	for _, p := range pods {
		if p.revision != pods[own].revision && p.index < pods[own].index && p.index > next.index {
			next = p
		}
	}
	return next.stopped
}
