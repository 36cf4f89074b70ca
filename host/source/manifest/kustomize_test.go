package manifest

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestCheckFailsAKustomizationOnlyForWhatItsBuildKeeps(t *testing.T) {
	const vipPatch = `patches: [{target: {kind: EgressRoute}, patch: "[{op: add, path: /spec/vip, value: 192.0.2.10}]"}]`
	const base = `{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: checkout}}}
---
{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: payments},
 spec: {vip: 192.0.2.10, namespaceSelector: {matchLabels: {team: checkout}}, destinations: [{cidr: 203.0.113.0/24}]}}
`
	for _, c := range []struct {
		kustomization, old, new string
		fails                   bool
	}{
		{"namespace: shop", "name: shop", "name: _", false},
		{"labels: [{pairs: {team: checkout}}]", ", labels: {team: checkout}", "", false},
		{vipPatch, "vip: 192.0.2.10, ", "", false},
		{"nameSuffix: ments", "name: payments", "name: pay", false},
		{"components: [../team]", "vip: 192.0.2.10, ", "", false},
		{"images: [{name: i, newTag: t}]", ", labels: {team: checkout}", "", true},
		{"namespace: shop", "vip: 192.0.2.10, ", "", true},
		{strings.Replace(vipPatch, "EgressRoute", "Ingress", 1), "vip: 192.0.2.10, ", "", true},
	} {
		dir := t.TempDir()
		write(t, filepath.Join(dir, "base/objects.yaml"), strings.Replace(base, c.old, c.new, 1))
		write(t, filepath.Join(dir, "base/kustomization.yaml"), "resources: [objects.yaml, ../prod]\n") // a cycle must end
		write(t, filepath.Join(dir, "apps/web.yaml"), web+"---\n{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: other},\n"+
			" spec: {vip: 192.0.2.11, namespaceSelector: {}, destinations: [{cidr: 198.51.100.0/24}]}}\n")
		if found, err := Check([]string{dir}, nil, nil); err != nil || len(found.Problems) == 0 {
			t.Fatalf("without %q, the files have no problem: %v", c.kustomization, err)
		}
		write(t, filepath.Join(dir, "prod/kustomization.yaml"), "resources: [../base]\n"+c.kustomization+"\n")
		found, err := Check([]string{dir}, nil, nil)
		must(t, err)
		advised := slices.ContainsFunc(found.Notes, func(p cluster.Problem) bool { return strings.Contains(p.Message, "kubectl kustomize") })
		if (len(found.Problems) > 0) != c.fails || (!c.fails && !advised) {
			t.Errorf("%q without %q has the problems %v, and the notes %v", c.kustomization, c.old, found.Problems, found.Notes)
		}
	}
}
