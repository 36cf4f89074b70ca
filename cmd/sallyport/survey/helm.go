package survey

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/cluster"
)

// This file reads Helm's own records of the release, to diagnose an upgrade or uninstall that has not finished, and an
// installation without pods. The type release has what was read from the API server. A finding has what was found, and its cure.
//
// If a helm command is killed, the release stays locked: Helm refuses to upgrade it. The cure is a rollback to that same
// unfinished revision, which Helm accepts. The rollback creates the objects that are missing, and restarts nothing.

const (
	instanceLabel = "app.kubernetes.io/instance"
	uninstalling  = "uninstalling"
)

// revision is one revision of a Helm release, read from the labels of its Secret.
type revision struct {
	releaseName string
	number      int
	status      string
}

// lastRevision returns the release's newest revision. It returns the zero revision if Helm has no record, or if this account
// may not read it.
func (r release) lastRevision() (last revision) {
	name := "sallyport"
	// Find the release's name, in a label of its objects. The agents' DaemonSet is the best source, so it comes last and wins.
	// The ClusterRoles serve during an uninstall, which deletes the DaemonSet first.
	for _, role := range r.ClusterRoles {
		if role.Annotations["meta.helm.sh/release-namespace"] == r.namespace {
			name = role.Labels[instanceLabel]
		}
	}
	if set, _ := r.workload("agent"); set != nil {
		name = set.Labels[instanceLabel]
	}
	for _, secret := range r.Revisions {
		if number, _ := strconv.Atoi(secret.Labels["version"]); secret.Labels["name"] == name && number > last.number {
			last = revision{releaseName: name, number: number, status: secret.Labels["status"]}
		}
	}
	return last
}

// lastWorkingRevision returns the number of the newest successful revision before the last one, or 0. Unless stoppedSince is 0,
// the gateways have not rolled to that revision and the later ones, whatever Helm has recorded.
func (r release) lastWorkingRevision(stoppedSince int) (working int) {
	last := r.lastRevision()
	if stoppedSince > 0 {
		last.number = min(last.number, stoppedSince)
	}
	for _, secret := range r.Revisions {
		number, _ := strconv.Atoi(secret.Labels["version"])
		wasDeployed := slices.Contains([]string{"deployed", "superseded"}, secret.Labels["status"])
		if secret.Labels["name"] == last.releaseName && number < last.number && wasDeployed {
			working = max(working, number)
		}
	}
	return working
}

// rollback returns the helm command that rolls back to the last revision, which unlocks the release.
func (r release) rollback() string {
	last := r.lastRevision()
	return fmt.Sprintf("helm -n %s rollback %s %d", r.namespace, last.releaseName, last.number)
}

// unfinishedUpgrade reports a Helm release in a pending state. That is only a note, because a running helm looks the same as
// one that was killed.
func (r release) unfinishedUpgrade() []cluster.Problem {
	status := r.lastRevision().status
	if !strings.HasPrefix(status, "pending-") {
		return nil
	}
	return []cluster.Problem{cluster.ReleasePending.On(WholeInstallation, "the Helm release is "+status).
		WithFix("if helm no longer runs, unlock the release with: " + r.rollback())}
}

// cleanupDaemonSet returns the DaemonSet that only an uninstall creates, or nil.
func (r release) cleanupDaemonSet() *metav1.ObjectMeta {
	set, _ := r.workload("cleanup")
	return set
}

// unfinishedUninstall reports a helm uninstall that has not finished, or the cleanup pods that a failed one has left. Those
// pods occupy the ports of new agents.
func (r release) unfinishedUninstall() []cluster.Problem {
	removeHooks := fmt.Sprintf("kubectl -n %s delete job,ds,sa,role,rolebinding,clusterrole,clusterrolebinding -l '%s=%s,%s in (uninstall,cleanup)'",
		r.namespace, instanceLabel, r.lastRevision().releaseName, componentLabel)
	switch _, cleanupPods := r.workload("cleanup"); { // the second result is how many pods the DaemonSet should have
	case r.lastRevision().status == uninstalling:
		return []cluster.Problem{cluster.UninstallUnfinished.On(WholeInstallation,
			"helm uninstall has not finished"+r.whyHooksWait()).
			WithFix("if helm no longer runs, repeat it. To keep Sallyport, or to correct a value such as the image first, " +
				"run: " + removeHooks + " && " + r.rollback())}
	case cleanupPods > 0:
		return []cluster.Problem{cluster.UninstallUnfinished.On(WholeInstallation,
			"the cleanup pods of an uninstall keep agents and gateways from starting").
			WithFix("if no uninstall is running, run: kubectl -n " + r.namespace + " delete daemonset " + r.cleanupDaemonSet().Name)}
	}
	return nil
}

// whyHooksWait explains why an uninstall is stuck: the pods of its Helm hooks do not run. It returns the reason in parentheses,
// or "".
func (r release) whyHooksWait() string {
	for i := range r.hooks {
		if why := whyWaiting(&r.hooks[i]); why != "" && r.hooks[i].Status.Phase != corev1.PodSucceeded {
			return " (pod " + r.hooks[i].Name + ": " + why + ")"
		}
	}
	// The pods may not exist at all. rejection returns why the API server refused to create the pods of a matching workload.
	why, _ := r.rejection(func(o corev1.ObjectReference) bool {
		return strings.HasSuffix(o.Name, "-uninstall") || strings.HasSuffix(o.Name, "-cleanup")
	})
	if why != "" {
		return " (it has no pods, because " + why + ")"
	}
	return ""
}

// hasAgentRole reports whether the agents' ClusterRole exists. Only helm uninstall deletes it.
func (r release) hasAgentRole() bool {
	return slices.ContainsFunc(r.ClusterRoles, func(role metav1.PartialObjectMetadata) bool {
		return role.Labels[componentLabel] == "agent"
	})
}

// whyNoPods explains why an installation has no pod, and what to do. searched is the namespace in which no pod was found. It may
// differ from the release's, r.namespace.
func (r release) whyNoPods(searched string) string {
	var causes []string
	for _, f := range r.causes() {
		causes = append(causes, f.Message)
	}
	agents, _ := r.workload("agent")
	gateways, _ := r.workload("gateway")
	// removed means that the workloads are certainly gone. r.Complete says that all lists could be read from the API server.
	hasNoWorkloads := agents == nil && gateways == nil && r.cleanupDaemonSet() == nil
	removed := r.Complete && hasNoWorkloads
	switch {
	case searched != r.namespace && !removed:
		return "according to the CRD, the Helm release is in namespace " + r.namespace + ": leave out --namespace"
	case len(causes) > 0:
		return strings.Join(causes, "\n")
	case !removed:
		return "if helm list -A has the release, kubectl -n " + r.namespace + " events shows what rejects its pods, such as Pod Security; or give --namespace and --selector"
	case r.hasAgentRole():
		return "namespace " + r.namespace + " or its workloads were deleted without helm uninstall, so the nodes may still drop the routes' traffic, and block pods: " +
			"install again in that namespace, with the same release name and values. After that, helm uninstall removes everything"
	case searched == r.namespace:
		searched = "NAMESPACE" // a placeholder in the advice below
	}
	return "Sallyport is not installed, unless it has other labels (--selector). Its CRD remains from a release in namespace " + r.namespace +
		". Before you install in another namespace, run: kubectl annotate --overwrite crd egressroutes.sallyport.dev meta.helm.sh/release-namespace=" + searched
}
