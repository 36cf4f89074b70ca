package preview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// Live is a cluster's objects, with what is needed to apply manifests to them.
type Live struct {
	cluster.Snapshot
	// Workloads has each pod's controller as KIND/NAME, by the pod's NAMESPACE/NAME. That of a ReplicaSet is its Deployment, and
	// that of a Job its CronJob.
	Workloads map[string][]string
	// SetByHand has, by a pod's NAMESPACE/NAME, the keys of the labels and annotations that its replacement would not get.
	SetByHand map[string][]string
	// Rollouts has the applied workloads that could be read, by NAMESPACE/KIND/NAME.
	Rollouts map[string]Rollout
}

// Rollout is what applying a workload does to its pods.
type Rollout struct {
	None bool // the pod template stays the same, and so do the pods
	// Keys are those of the labels and the annotation of the live pod template. A pod has its others from a controller or a
	// webhook, and so will its replacement.
	Keys []string
}

// annotation is the key of the annotation that names a pod's routes.
const annotation = "sallyport.dev/egress-routes"

// Edit returns the cluster after the objects of deleted are deleted, and then those of applied are stored. A workload stands for
// its pods, whose name in the manifests is KIND/NAME/PLACE. The error names an object to delete that the cluster lacks.
func (l Live) Edit(applied, deleted cluster.Snapshot) (cluster.Snapshot, error) {
	s := l.Snapshot
	s.Routes, s.Namespaces, s.Pods = slices.Clone(s.Routes), slices.Clone(s.Namespaces), slices.Clone(s.Pods)
	for _, gone := range deleted.Routes {
		i := slices.IndexFunc(s.Routes, func(r cluster.Route) bool { return r.Name == gone.Name })
		if i < 0 {
			return s, fmt.Errorf("the cluster has no EgressRoute %s to delete: kubectl get egressroutes lists them", gone.Name)
		}
		s.Routes = slices.Delete(s.Routes, i, i+1)
	}
	s.Pods = slices.DeleteFunc(s.Pods, func(p cluster.Pod) bool {
		return slices.ContainsFunc(deleted.Namespaces, func(n cluster.Namespace) bool { return n.Name == p.Namespace }) ||
			slices.ContainsFunc(deleted.Pods, func(m cluster.Pod) bool { return l.describes(&m, &p) })
	})
	for _, r := range applied.Routes {
		r.Created = time.Time{} // a new route is the youngest, and so has the lowest precedence
		if i := slices.IndexFunc(s.Routes, func(old cluster.Route) bool { return old.Name == r.Name }); i >= 0 {
			r.Created = s.Routes[i].Created
			s.Routes[i] = r
		} else {
			s.Routes = append(s.Routes, r)
		}
	}
	for _, n := range applied.Namespaces {
		s.Namespaces = append(slices.DeleteFunc(s.Namespaces, func(old cluster.Namespace) bool { return old.Name == n.Name }), n)
	}
	for _, m := range applied.Pods {
		s.Pods = l.applyPod(s.Pods, m)
	}
	return s, nil
}

// workloadOf returns KIND/NAME if the manifest is a workload's pod template, and otherwise "".
func workloadOf(manifest *cluster.Pod) string {
	if parts := strings.SplitN(manifest.Name, "/", 3); len(parts) == 3 {
		return parts[0] + "/" + parts[1]
	}
	return ""
}

// describes reports whether the manifest is that of the pod, or of its workload.
func (l Live) describes(manifest, p *cluster.Pod) bool {
	return manifest.Namespace == p.Namespace &&
		(manifest.Name == p.Name || slices.Contains(l.Workloads[nameOf(p)], workloadOf(manifest)))
}

// applyPod gives a pod, or the pods of a workload, the manifest's labels and annotation. Without such a pod, it adds one.
func (l Live) applyPod(pods []cluster.Pod, m cluster.Pod) []cluster.Pod {
	workload, found := workloadOf(&m), false
	for i := range pods {
		p := &pods[i]
		if p.Ended || !l.describes(&m, p) {
			continue
		}
		found = true
		removes := append(slices.Collect(maps.Keys(p.Labels)), annotation)
		switch rollout, isRead := l.Rollouts[m.Namespace+"/"+workload]; {
		case rollout.None:
			continue
		case isRead:
			removes = slices.Concat(rollout.Keys, l.SetByHand[nameOf(p)])
		case workload != "":
			removes = slices.DeleteFunc(removes, isSetByController)
		}
		p.Labels = merged(p.Labels, m.Labels, removes)
		if m.Annotated || slices.Contains(removes, annotation) {
			p.Annotation, p.Annotated = m.Annotation, m.Annotated
		}
		p.MisspeltKey, p.HostNetwork = m.MisspeltKey, m.HostNetwork
	}
	if !found {
		m.Name = cmp.Or(workload, m.Name)
		pods = append(pods, m)
	}
	return pods
}

// isSetByController reports whether Kubernetes adds the label to a workload's pods.
func isSetByController(key string) bool {
	prefix, _, _ := strings.Cut(key, "/")
	return slices.Contains([]string{
		"pod-template-hash", "pod-template-generation", "controller-revision-hash", "controller-uid", "job-name",
		"statefulset.kubernetes.io", "apps.kubernetes.io", "batch.kubernetes.io", "topology.kubernetes.io",
	}, prefix)
}

func merged(live, manifest map[string]string, removes []string) map[string]string {
	labels := map[string]string{}
	for key, value := range live {
		if !slices.Contains(removes, key) {
			labels[key] = value
		}
	}
	maps.Copy(labels, manifest)
	return labels
}
