package cluster

import (
	"slices"
	"strings"
)

// reportForeignLabels adds a Problem for each podSelector that requires a label which pods do not have, such as a namespace's
// label or one of Cilium's own. Users copy those from the policies of other projects, where they work. Here, such a route
// selects nothing.
func reportForeignLabels(routes []*Route, pods []Pod, found *problems) {
	for _, r := range routes {
		if r.PodSelector == nil {
			continue
		}
		for _, key := range r.PodSelector.requiredKeys() {
			origin, advice := labelOrigin(key)
			if advice == "" || slices.ContainsFunc(pods, func(p Pod) bool { _, has := p.Labels[key]; return has }) {
				continue
			}
			found.add(routeObject(r.Name), "spec.podSelector", SelectorHasForeignLabel,
				"no pod has the label %s, which is %s, so podSelector selects none: %s", key, origin, advice)
		}
	}
}

// labelOrigin returns where a label comes from and what to write instead, or "" if it may be an ordinary pod label.
func labelOrigin(key string) (description, advice string) {
	const byNamespace = "remove it, and select the namespace with namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAME}}"
	switch {
	case key == "io.kubernetes.pod.namespace":
		return "Cilium's name for the namespace", byNamespace
	case key == "kubernetes.io/metadata.name":
		return "a namespace label", byNamespace
	case strings.HasPrefix(key, "io.cilium.k8s.namespace.labels"):
		return "Cilium's name for a namespace's label", "remove it, and put the label itself in namespaceSelector"
	case strings.HasPrefix(key, "io.cilium.") || strings.HasPrefix(key, "io.kubernetes."):
		return "internal to Cilium or the container runtime", "use a label that the pods have: kubectl get pods --show-labels"
	}
	return "", ""
}

// requiredKeys returns the keys of the labels that a pod must have to be selected, sorted.
func (s Selector) requiredKeys() []string {
	var keys []string
	for key := range s.MatchLabels {
		keys = append(keys, key)
	}
	for _, e := range s.Expressions {
		if e.Operator == In || e.Operator == Exists {
			keys = append(keys, e.Key)
		}
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}
