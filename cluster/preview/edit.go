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
	// Applied has the keys of the labels and annotations that an earlier manifest has set. A manifest that lacks such a key removes
	// it, and leaves the others.
	Applied map[cluster.Object][]string
}

// annotation is the key of the annotation that names a pod's routes.
const annotation = "sallyport.dev/egress-routes"

// Edit returns the cluster after the objects of deleted are deleted, and then those of applied are applied. A workload stands for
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
		i := slices.IndexFunc(s.Namespaces, func(old cluster.Namespace) bool { return old.Name == n.Name })
		if i < 0 {
			s.Namespaces = append(s.Namespaces, n)
			continue
		}
		old, removes := s.Namespaces[i], l.Applied[cluster.KindNamespace.Named(n.Name)]
		n.Labels = merged(old.Labels, n.Labels, removes)
		if !n.Annotated && !slices.Contains(removes, annotation) {
			n.Annotation, n.Annotated = old.Annotation, old.Annotated
		}
		s.Namespaces[i] = n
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
		removes := l.Applied[cluster.KindPod.Named(nameOf(p))]
		if workload != "" { // the pod is replaced
			removes = append(slices.DeleteFunc(slices.Collect(maps.Keys(p.Labels)), isSetByController), annotation)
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
