package survey

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/sallyport/sallyport/cluster"
)

// This file diagnoses the gateways' StatefulSet for status and doctor: a rolling update that has stopped, and a manual
// scale-down.

// rolloutTimeout is how long a new gateway may be unready before its rollout counts as stopped. A healthy gateway waits
// at most 30 seconds for the holders' conntrack entries.
const rolloutTimeout = 35 * time.Second

// gateways returns the gateways' StatefulSet, or nil.
func (r release) gateways() *appsv1.StatefulSet {
	for i := range r.StatefulSets {
		if r.StatefulSets[i].Labels[componentLabel] == "gateway" {
			return &r.StatefulSets[i]
		}
	}
	return nil
}

// stoppedRollout reports a rollout that waits for one of its gateways while others still have an older revision.
func (r release) stoppedRollout(now time.Time) []cluster.Problem {
	set := r.gateways()
	if set == nil {
		return nil
	}
	gateways := r.membersOf("gateway")
	// An Outside gateway runs outside the cluster, so the rollout does not concern it.
	isOld := func(m Member) bool { return !m.Outside && m.revision != set.Status.UpdateRevision }
	stopped := slices.IndexFunc(gateways, func(m Member) bool {
		isOverdue := !m.Ready && now.Sub(m.created) > rolloutTimeout
		return !m.Outside && !isOld(m) && isOverdue
	})
	if stopped < 0 || !slices.ContainsFunc(gateways, isOld) {
		return nil
	}
	cure := "correct the cause that this pod reports, and repeat the helm command"
	return []cluster.Problem{cluster.RolloutStopped.On(WholeInstallation,
		"the rollout has stopped at pod "+gateways[stopped].Pod+", so a fault of another gateway can now cost the quorum").
		WithFix(cure + r.undoAdvice(set))}
}

// The voters are the gateways that take part in the election. The StatefulSet's annotation sallyport.dev/electorate describes
// them. changingVoters matches it only while their number is being changed, and captures the new and the previous number.
var changingVoters = regexp.MustCompile(`replicas=(\d+),.*previous=(\d+)`)

// undoAdvice returns advice on undoing a stopped rollout. It never suggests a rollback across a change of the set of voters.
func (r release) undoAdvice(set *appsv1.StatefulSet) string {
	// votersSince is the Helm revision that last changed the voters, or 0. working is the last successful revision before the
	// current one, or 0.
	votersSince, _ := strconv.Atoi(set.Annotations["sallyport.dev/voters-since"])
	voterCounts := changingVoters.FindStringSubmatch(set.Annotations["sallyport.dev/electorate"])
	stoppedSince, _ := strconv.Atoi(set.Annotations["sallyport.dev/stopped-since"])
	switch working := r.lastWorkingRevision(stoppedSince); {
	case voterCounts != nil && (votersSince == 0 || working < votersSince):
		return fmt.Sprintf(", or reverse the change of the voters with the Helm values gateway.replicas=%s,gateway.previousReplicas=%s",
			voterCounts[2], voterCounts[1])
	case working > 0 && working < votersSince:
		return ". Do not roll back: earlier revisions have other voters, so a VIP could get two holders"
	case working > 0:
		return fmt.Sprintf(", or go back with: helm -n %s rollback %s %d", r.namespace, r.lastRevision().releaseName, working)
	}
	return ""
}

// scaledDown checks whether the StatefulSet has been scaled below the number of voters that its gateways expect. If so, it
// returns the kubectl command that scales it up again, and otherwise "". A helm upgrade would not do: Helm 4 refuses to overwrite
// a field that kubectl has set.
func (r release) scaledDown() string {
	set := r.gateways()
	if set == nil || set.Spec.Replicas == nil {
		return ""
	}
	outside := slices.DeleteFunc(r.membersOf("gateway"), func(m Member) bool { return !m.Outside })
	if replicas := r.expectedCount("gateway") - len(outside); replicas > int(*set.Spec.Replicas) {
		return fmt.Sprintf("kubectl -n %s scale statefulset %s --replicas %d", r.namespace, set.Name, replicas)
	}
	return ""
}
