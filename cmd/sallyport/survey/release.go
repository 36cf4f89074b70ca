package survey

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/kube"
)

// WholeInstallation is the object of the problems of the Helm release itself, such as missing pods. No agent or gateway can
// report those.
var WholeInstallation = cluster.Object{Name: "Sallyport"}

// release is the state of a Helm release: its workloads, events and pods. Its methods diagnose why gateways or agents are
// missing or not running.
type release struct {
	kube.Release
	namespace string
	members   []Member     // the gateways and agents that exist
	hooks     []corev1.Pod // the pods of Helm's uninstall hooks, during an uninstall
}

// release reads the state of the Helm release in the namespace from the API server.
func (c Config) release(ctx context.Context, api Installation, namespace string, members []Member) release {
	r := release{Release: api.Release(ctx, namespace, c.Selector), namespace: namespace, members: members}
	if r.lastRevision().status == uninstalling {
		// The error is ignored, because these pods only add detail to a finding.
		r.hooks, _ = api.Pods(ctx, namespace, c.Selector+","+componentLabel+" in (uninstall,cleanup)")
	}
	return r
}

// findings returns all findings about the release. The caller must have fetched the gateways' status into r.members.
func (r release) findings() []cluster.Problem {
	return slices.Concat(r.noGateway(), r.causes(), r.failedMount(), r.noAgent(), r.nodeFindings())
}

// causes returns the findings that can explain missing or outdated pods.
func (r release) causes() []cluster.Problem {
	return slices.Concat(r.unfinishedUninstall(), r.missingPods("gateway"), r.missingPods("agent"), r.unfinishedUpgrade(), r.stoppedRollout(time.Now()))
}

// membersOf returns the gateways or the agents. program is "gateway" or "agent".
func (r release) membersOf(program string) []Member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m Member) bool { return m.Program != program })
}

// noGateway returns a finding if no gateway has returned its status. It is an error if the gateways are known to be down, and
// a warning if this command's requests to them failed.
func (r release) noGateway() []cluster.Problem {
	gateways := r.membersOf("gateway")
	switch {
	case slices.ContainsFunc(gateways, func(m Member) bool { return m.Status != nil }):
		return nil
	case slices.ContainsFunc(gateways, func(m Member) bool { return m.err != nil }):
		return []cluster.Problem{cluster.NoGatewayAnswers.Advise(WholeInstallation,
			"no gateway answers, so the state of all routes is unknown")}
	case r.expectedCount("gateway") == 0:
		return []cluster.Problem{cluster.NoGatewayRuns.On(WholeInstallation, "no gateway runs, so no route works").
			WithFix("run helm upgrade --install to restore the gateways' StatefulSet, or correct --selector")}
	}
	return []cluster.Problem{cluster.NoGatewayRuns.Advise(WholeInstallation, "no gateway runs, so no route works")}
}

// noAgent returns an error finding if no agent exists or is scheduled.
func (r release) noAgent() []cluster.Problem {
	if r.expectedCount("agent") > 0 {
		return nil
	}
	return []cluster.Problem{cluster.NoAgentRuns.Advise(WholeInstallation,
		"there is no agent, so selected pods may use their node's IP")}
}

// routesWithoutAgent returns a problem for each route with pods on nodes that have no agent. It returns none while the DaemonSet
// lacks some of its pods. A node whose agent is only missing for now may still have its rules, and only the gateways, which probe
// the nodes, can tell.
func (r release) routesWithoutAgent() []cluster.Problem {
	if len(r.missingPods("agent")) > 0 {
		return nil
	}
	return unsteered(r.membersOf("gateway"), r.membersOf("agent"))
}

// workload returns the StatefulSet or DaemonSet of a component, and the number of pods that it should have.
func (r release) workload(component string) (_ *metav1.ObjectMeta, pods int) {
	for i := range r.StatefulSets {
		if set := &r.StatefulSets[i]; set.Labels[componentLabel] == component && set.Spec.Replicas != nil {
			return &set.ObjectMeta, int(*set.Spec.Replicas)
		}
	}
	for i := range r.DaemonSets {
		if set := &r.DaemonSets[i]; set.Labels[componentLabel] == component {
			return &set.ObjectMeta, int(set.Status.DesiredNumberScheduled)
		}
	}
	return nil, 0
}

// expectedCount returns how many gateways or agents there should be. That is the largest of:
//   - how many exist
//   - how many the workload asks for, plus the gateways outside the cluster
//   - the number of voters, as the gateways report it
func (r release) expectedCount(program string) int {
	members := r.membersOf(program)
	_, wanted := r.workload(program)
	voters := 0
	for _, m := range members {
		if m.Outside {
			wanted++
		}
		if program == "gateway" && m.Status != nil && len(m.Status.VIPs) > 0 {
			voters = max(voters, m.Status.VIPs[0].Replicas)
		}
	}
	return max(len(members), wanted, voters)
}

// missingPods returns a finding if fewer gateways or agents exist than expected, with the cause if it is known.
func (r release) missingPods(program string) []cluster.Problem {
	expectedCount := r.expectedCount(program)
	missing := expectedCount - len(r.membersOf(program))
	if missing == 0 {
		return nil
	}
	found := fmt.Sprintf("no pod exists for %d of %d %ss", missing, expectedCount, program)
	if scale := r.scaledDown(); program == "gateway" && scale != "" {
		return []cluster.Problem{cluster.PodsPrevented.On(WholeInstallation,
			found+", because their StatefulSet was scaled down").
			WithFix("run: " + scale)}
	}
	if owner, _ := r.workload(program); owner != nil {
		if why, cure := r.rejection(func(o corev1.ObjectReference) bool { return o.UID == owner.UID }); why != "" {
			return []cluster.Problem{cluster.PodsPrevented.On(WholeInstallation, found+", because "+why).
				WithFix(cure + ", and repeat the helm command")}
		}
	}
	return []cluster.Problem{cluster.PodsMissing.On(WholeInstallation, found).
		WithFix("if that lasts, see kubectl -n " + r.namespace + " events, and repeat the helm command")}
}

// lastWarning returns the message of the latest Warning event that has the reason and is about a matching object, or "".
func (r release) lastWarning(reason string, isObject func(corev1.ObjectReference) bool) string {
	var last corev1.Event
	for _, e := range r.Warnings {
		if e.Reason == reason && isObject(e.InvolvedObject) && !e.LastTimestamp.Before(&last.LastTimestamp) {
			last = e
		}
	}
	return last.Message
}

// failedMount reports the first pod that waits for a volume. The cause is only in a FailedMount event, not in the pod's
// status.
func (r release) failedMount() []cluster.Problem {
	for _, m := range r.members {
		if !m.unmounted {
			continue
		}
		if why := r.lastWarning("FailedMount", func(o corev1.ObjectReference) bool { return o.UID == m.uid }); why != "" {
			return []cluster.Problem{cluster.VolumeMissing.Advise(WholeInstallation, "pod "+m.Pod+" waits for a volume ("+why+")")}
		}
	}
	return nil
}

// rejection returns why the API server last refused to create a pod for a matching workload, and advice on fixing that. Both
// are "" if there is no such event.
func (r release) rejection(isOwner func(corev1.ObjectReference) bool) (why, cure string) {
	message := r.lastWarning("FailedCreate", isOwner)
	if _, reason, found := strings.Cut(message, "is forbidden: "); found {
		message = reason
	}
	switch {
	case message == "":
		return "", ""
	case strings.Contains(message, "violates PodSecurity"):
		return "Pod Security rejects them", "run kubectl label --overwrite namespace " + r.namespace + " pod-security.kubernetes.io/enforce=privileged"
	case strings.Contains(message, "quota: "):
		return "a ResourceQuota rejects them (" + message + ")", "change the quota, or the Helm values gateway.resources and agent.resources"
	case strings.Contains(message, "failed calling webhook"):
		return "an admission webhook does not answer (" + message + ")", "exempt namespace " + r.namespace + " from the webhook, whose own pods may be waiting for an agent"
	}
	return "the API server rejects them (" + message + ")", "remove that cause"
}
