package survey

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// whyWaiting explains from a pod's status why the pod does not run, with advice where possible. It returns "" if the pod
// runs.
func whyWaiting(p *corev1.Pod) string {
	if p.Spec.NodeName == "" {
		return whyUnscheduled(p)
	}
	runs := func(c corev1.ContainerStatus) bool { return c.State.Running != nil }
	// A stopped container counts only if none runs, because a gateway still answers while its sidecar is down.
	if !slices.ContainsFunc(p.Status.ContainerStatuses, runs) {
		for _, c := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
			if why := whyStopped(p, c); why != "" {
				return why
			}
		}
	}
	if p.Status.Phase != corev1.PodRunning {
		return strings.TrimSuffix("the pod is "+string(p.Status.Phase)+": "+p.Status.Message, ": ")
	}
	return ""
}

func whyUnscheduled(p *corev1.Pod) string {
	why := "the pod is not scheduled"
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.Message != "" {
			first, _, _ := strings.Cut(c.Message, ". ") // the rest is about preemption
			why += " (" + first + ")"
		}
	}
	switch component := p.Labels[componentLabel]; {
	case strings.Contains(why, "Insufficient "):
		return why + ": make room on a node, or lower the requests in the Helm values"
	case component == "gateway":
		return why + ": it needs a node that matches gateway.nodeSelector and gateway.tolerations, and has no gateway: label, uncordon or add one"
	}
	return why
}

func whyStopped(p *corev1.Pod, c corev1.ContainerStatus) string {
	waiting := c.State.Waiting
	ended := c.State.Terminated
	if waiting != nil && waiting.Reason == "CrashLoopBackOff" {
		ended = c.LastTerminationState.Terminated
	}
	switch {
	case ended != nil && ended.Reason == "OOMKilled":
		return fmt.Sprintf("container %s ran out of memory: raise or remove its memory limit", c.Name)
	case ended != nil && ended.ExitCode != 0:
		return fmt.Sprintf("container %s exited with status %d: kubectl -n %s logs %s -c %[1]s shows why",
			c.Name, ended.ExitCode, p.Namespace, p.Name)
	case waiting == nil || waiting.Reason == "PodInitializing":
		return ""
	case strings.Contains(waiting.Reason, "Image"):
		return fmt.Sprintf("its node cannot pull the image %s: check the Helm values image.repository, image.tag and image.pullSecrets", c.Image)
	case waiting.Message != "":
		return fmt.Sprintf("container %s waits (%s): %s", c.Name, waiting.Reason, waiting.Message)
	}
	return fmt.Sprintf("container %s waits (%s): kubectl -n %s describe pod %s shows why",
		c.Name, waiting.Reason, p.Namespace, p.Name)
}
