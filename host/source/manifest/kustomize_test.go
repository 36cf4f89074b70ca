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

func TestCheckNamesABrokenKustomizationFirst(t *testing.T) {
	const everyOtherField = `{apiVersion: a, kind: b, metadata: {}, openapi: {}, images: [], imageTags: [], replicas: [], sortOptions: {},
crds: [], vars: [], configMapGenerator: [], secretGenerator: [], helmGlobals: {}, helmCharts: [], generatorOptions: {},
configurations: [], generators: [], validators: [], buildMetadata: [], Resources: [], bases: [], bases: []}`
	for text, want := range map[string]string{
		"namespace: shop\nresources: [a.yaml\n": "kustomize cannot build",
		"resources:\n\t- a.yaml\n":              "kustomization.yaml:2",
		"namespace: shop\npatches: a.yaml\n":    "patches has a value of the wrong type",
		"namespace: shop\npatchs: []\n":         "write patches",
		"# nothing\n":                           "it is empty",
		"- a.yaml\n":                            "no fields",
		"namespace: {{ .Team }}\n":              "",
		everyOtherField:                         "",
	} {
		dir := t.TempDir()
		file := filepath.Join(dir, "kustomization.yaml")
		write(t, file, text)
		write(t, filepath.Join(dir, "a.yaml"), "{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: patch}}")
		for _, path := range []string{dir, file} {
			found, err := Check([]string{path}, nil, nil)
			must(t, err)
			named := len(found.Problems) > 0 && found.Problems[0].File == file
			if named != (want != "") || (named && !strings.Contains(found.Problems[0].String(), want)) {
				t.Errorf("%s with %q has the problems %v, want %q first", path, text, found.Problems, want)
			}
		}
	}
}

func TestAnOverlayAloneIsNotTakenForChecked(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "base/web.yaml"), web)
	write(t, filepath.Join(dir, "base/kustomization.yaml"), "resources: [web.yaml]\n")
	write(t, filepath.Join(dir, "prod/kustomization.yaml"), "resources: [../base]\n")
	overlay := []string{filepath.Join(dir, "prod")}
	if found, err := Check(overlay, nil, nil); err != nil || len(found.Notes) != 1 || len(found.Problems) > 0 {
		t.Errorf("check finds %+v: %v", found, err)
	}
	if _, problems, err := LoadFinished(overlay, nil); err != nil || len(problems) != 1 {
		t.Errorf("a preview has the problems %v: %v", problems, err)
	}
}
