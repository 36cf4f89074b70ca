package survey

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/source/kube"
	"github.com/sallyport/sallyport/host/status"
)

func daemonSet(component string, nodes int32) appsv1.DaemonSet {
	labels := map[string]string{componentLabel: component, "app.kubernetes.io/instance": "egress"}
	return appsv1.DaemonSet{
		ObjectMeta: metav1.ObjectMeta{Name: "egress-" + component, UID: types.UID(component), Labels: labels},
		Status:     appsv1.DaemonSetStatus{DesiredNumberScheduled: nodes},
	}
}

func TestFindingsOfARelease(t *testing.T) {
	record := func(r *release, name, version, status string) {
		labels := map[string]string{"name": name, "version": version, "status": status}
		r.Revisions = append(r.Revisions, metav1.PartialObjectMetadata{ObjectMeta: metav1.ObjectMeta{Labels: labels}})
	}
	reject := func(r *release, owner types.UID, second int64, message string) {
		r.Warnings = append(r.Warnings, corev1.Event{Reason: "FailedCreate", InvolvedObject: corev1.ObjectReference{UID: owner}, LastTimestamp: metav1.Unix(second, 0), Message: message})
	}
	rollOut := func(r *release, age time.Duration) {
		set := appsv1.StatefulSet{ObjectMeta: daemonSet("gateway", 0).ObjectMeta, Spec: appsv1.StatefulSetSpec{Replicas: new(int32(2))}}
		set.Status.UpdateRevision = "new"
		r.StatefulSets = []appsv1.StatefulSet{set}
		r.members = append(r.members, Member{Program: "gateway", Pod: "gw-1", revision: "new", created: time.Now().Add(-age)})
	}
	waiting := corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n3"}, Status: corev1.NodeStatus{NodeInfo: corev1.NodeSystemInfo{BootID: "b"}}}
	waiting.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	waiting.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeNotReady, Effect: corev1.TaintEffectNoSchedule}}
	abandoned := []corev1.Node{{ObjectMeta: metav1.ObjectMeta{Name: "n4", Annotations: map[string]string{kube.BootIDKey: "b"}}}}
	for _, c := range []struct {
		name   string
		change func(r *release)
		want   string
	}{
		{"an old rejection", func(r *release) { reject(r, "agent", 1, "violates PodSecurity") }, "[]"},
		{"no permissions", func(r *release) { r.Release = kube.Release{} }, "[]"},
		{"another release's upgrade", func(r *release) { record(r, "other", "11", "pending-upgrade") }, "[]"},
		{"an earlier interruption", func(r *release) { record(r, "egress", "9", "pending-upgrade") }, "[]"},
		{"hooks that were applied as plain objects", func(r *release) { r.DaemonSets = append(r.DaemonSets, daemonSet("cleanup", 0)) }, "[]"},
		{"leftover cleanup pods", func(r *release) { r.DaemonSets = append(r.DaemonSets, daemonSet("cleanup", 1)) }, "kubectl -n ns delete daemonset egress-cleanup"},
		{"an interruption", func(r *release) { record(r, "egress", "11", "pending-rollback") }, "helm -n ns rollback egress 11"},
		{"voters without pods", func(r *release) { r.members[0].Status.VIPs[0].Replicas = 3 }, "no pod exists for 2 of 3 gateways"},
		{"a rollout in progress", func(r *release) { rollOut(r, time.Second) }, "[]"},
		{"a stopped rollout", func(r *release) { rollOut(r, time.Hour) }, "stopped at pod gw-1, so a fault of another gateway can now cost the quorum"},
		{"a second failed upgrade", func(r *release) {
			rollOut(r, time.Hour)
			record(r, "egress", "11", "failed")
			record(r, "egress", "12", "failed")
		}, "helm -n ns rollback egress 10"},
		{"a second upgrade without --wait", func(r *release) {
			rollOut(r, time.Hour)
			record(r, "egress", "11", "superseded")
			record(r, "egress", "12", "deployed")
			r.gateways().Annotations = map[string]string{"sallyport.dev/stopped-since": "11"}
		}, "helm -n ns rollback egress 10"},
		{"an unready gateway without a rollout", func(r *release) {
			rollOut(r, time.Hour)
			r.members[0].revision = "new"
		}, "[]"},
		{"kubectl scale", func(r *release) {
			rollOut(r, 0)
			r.members[0].Status.VIPs[0].Replicas = 3
		}, "kubectl -n ns scale statefulset egress-gateway --replicas 3"},
		{"no agents", func(r *release) { *r = release{members: r.members[:1]} }, "there is no agent"},
		{"a mount that has failed earlier", func(r *release) { r.Warnings = []corev1.Event{{Reason: "FailedMount", Message: "no secret"}} }, "[]"},
		{"a missing Secret", func(r *release) {
			r.Warnings = []corev1.Event{{Reason: "FailedMount", Message: "no secret"}}
			r.members[1] = memberOfPod(&corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodPending}})
		}, "waits for a volume (no secret)"},
		{"a node that waits for its agent", func(r *release) {
			r.Nodes = []corev1.Node{waiting}
			r.members[1] = Member{Program: "agent", Node: "n3", Pod: "agent-x", Problem: "no image"}
		}, "node n3 gets no new pods until its agent has rules (pod agent-x: no image)"},
		{"a waiting node without an agent", func(r *release) { r.Nodes = []corev1.Node{waiting} }, "kubectl annotate --overwrite node n3 sallyport.dev/boot-id=b"},
		{"a node whose agent pod is replaced", func(r *release) {
			r.Nodes = abandoned
			r.members[1].Node = "n1"
			r.DaemonSets[0] = daemonSet("agent", 2)
		}, "on node n4, where new pods may not start: if that lasts"},
		{"a node whose agent pod is not scheduled", func(r *release) { r.Nodes = abandoned }, "may not start: if that lasts"},
		{"unread nodes", func(r *release) { r.NodesErr = errors.New("list Nodes: timeout") }, "error Sallyport: list Nodes: timeout"},
		{"a webhook that is down", func(r *release) {
			r.DaemonSets[0] = daemonSet("agent", 3)
			reject(r, "agent", 1, `Internal error occurred: failed calling webhook "a.example.com"`)
		}, "exempt namespace ns from the webhook"},
		{"the newest rejection", func(r *release) {
			r.DaemonSets[0] = daemonSet("agent", 3)
			reject(r, "agent", 2, `pods "a" is forbidden: exceeded quota: team`)
			reject(r, "agent", 1, "violates PodSecurity")
			reject(r, "other", 3, "violates PodSecurity")
		}, "error Sallyport: no pod exists for 2 of 3 agents, because a ResourceQuota rejects them (exceeded quota: team)"},
	} {
		r := release{namespace: "ns", members: []Member{{Program: "gateway", Status: &status.Status{VIPs: []status.VIP{{Replicas: 1}}}}, {Program: "agent"}}}
		r.DaemonSets = []appsv1.DaemonSet{daemonSet("agent", 1)}
		record(&r, "egress", "10", "deployed")
		c.change(&r)
		var lines []string
		for _, p := range r.findings() {
			lines = append(lines, fmt.Sprint(p.Severity(), " ", p))
		}
		if got := fmt.Sprint(lines); !strings.Contains(got, c.want) {
			t.Errorf("%s: want %q in %s", c.name, c.want, got)
		}
	}
}

func TestDoctorBeginsWithTheGatewaysThatDoNotAnswer(t *testing.T) {
	for node, want := range map[string]doctor.Severity{"": doctor.Error, "unreachable": doctor.Warning} {
		cluster := &installation{pods: []corev1.Pod{gatewayPod("gw-0", node, "False")}}
		r, err := Doctor(t.Context(), Config{Timeout: time.Minute}, cluster, cluster)
		if err != nil || len(r.Findings) == 0 || r.Findings[0].Severity != want || !strings.HasPrefix(r.Findings[0].Found, "no gateway") {
			t.Errorf("on node %q: %+v, %v", node, r, err)
		}
	}
}

func TestARouteThatNobodyUpdatesIsUnknown(t *testing.T) {
	var route v1alpha1.EgressRoute
	route.Status.Conditions = []metav1.Condition{{Type: v1alpha1.Programmed, Status: "True"}, {Type: v1alpha1.Ready, Status: "True"}}
	for st, want := range map[*status.Status]string{nil: "Unknown", {Live: false}: "Unknown", {Live: true}: "True"} {
		members := []Member{{Program: "gateway", Status: st}, {Program: "agent", Status: &status.Status{Live: true}}}
		if got := overview(members, []v1alpha1.EgressRoute{route}).Routes[0].Ready; got != want {
			t.Errorf("with the gateway %+v: %s, want %s", st, got, want)
		}
	}
}

func TestWhyAPodWaits(t *testing.T) {
	waits := func(reason, message string) corev1.ContainerState {
		return corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: reason, Message: message}}
	}
	ended := func(reason string) corev1.ContainerState {
		return corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{Reason: reason, ExitCode: 2}}
	}
	for want, container := range map[string]corev1.ContainerStatus{
		"cannot pull the image r/s:dve": {Image: "r/s:dve", State: waits("ImagePullBackOff", ""), LastTerminationState: ended("Error")},
		"logs gw-0 -c gateway":          {Name: "gateway", State: waits("CrashLoopBackOff", ""), LastTerminationState: ended("Error")},
		"ran out of memory":             {State: ended("OOMKilled")},
		`secret "cloud" not found`:      {State: waits("CreateContainerConfigError", `secret "cloud" not found`)},
		"":                              {State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}, LastTerminationState: ended("Error")},
	} {
		pod := gatewayPod("gw-0", "n1", "False")
		pod.Status.ContainerStatuses = []corev1.ContainerStatus{container}
		if got := memberOfPod(&pod).Problem; !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("want %q, got %q", want, got)
		}
	}
}
