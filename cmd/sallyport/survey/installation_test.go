package survey

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// Labels are anybody's to give, and so is a StatefulSet of the same name in a namespace of one's own.
func TestOnlyTheReleasesPodsAreAsked(t *testing.T) {
	ours, labelled, owned := gatewayPod("gw-0", "n1", "True"), gatewayPod("aa-0", "n1", "True"), gatewayPod("ab-0", "n1", "True")
	labelled.OwnerReferences, owned.Namespace = nil, "tenant"
	job := gatewayPod("ac-0", "n1", "True")
	job.OwnerReferences[0].Kind = "Job"
	for _, c := range []struct {
		name, release, namespace string
		pods                     []corev1.Pod
		want, refusal            string
	}{
		{"labels alone", "", "", []corev1.Pod{labelled, job, ours}, "gw-0", ""},
		{"nothing else", "", "", []corev1.Pod{labelled}, "", "is Sallyport installed there?"},
		{"the CRD tells", "sallyport", "", []corev1.Pod{owned, ours}, "gw-0", ""},
		{"the CRD tells of one that is gone", "sallyport", "", []corev1.Pod{owned}, "", "in namespace sallyport"},
		{"admission rejects the pods", "sallyport", "", nil, "", "kubectl -n sallyport events"},
		{"the user gives a team's namespace", "sallyport", "shop", []corev1.Pod{ours}, "", "the Helm release is in namespace sallyport"},
		{"nobody tells", "", "", []corev1.Pod{owned, ours}, "", "the namespaces sallyport, tenant"},
		{"the user tells", "elsewhere", "sallyport", []corev1.Pod{owned, ours}, "gw-0", ""},
	} {
		members, err := Config{Namespace: c.namespace}.members(t.Context(), &installation{pods: c.pods, release: c.release})
		var names []string
		for _, m := range members {
			names = append(names, m.Pod)
		}
		if got := strings.Join(names, " "); got != c.want || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: %q, %v", c.name, got, err)
		}
	}
}
