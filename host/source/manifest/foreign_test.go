package manifest

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

const web = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata:
      labels: {app: web}
      annotations:
        sallyport.dev/egress-routes: payments
    spec: {containers: [{name: web, image: registry.example.com/web:1}]}
`

const nodeYAML = "{apiVersion: v1, kind: Node, metadata: {name: n1}, status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}}"

const shop = "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: shop, labels: {team: checkout}}\n"

// A repository has much besides what routes have to do with, and a workload's pods are in its
// template.
func TestCheckReadsARepository(t *testing.T) {
	dir := t.TempDir()
	write := func(name, text string) { write(t, filepath.Join(dir, name), text) }
	write("routes.yaml", strings.Replace(routeYAML, "{}", "{matchLabels: {team: checkout}}", 1)+shop)
	write("web.yaml", web)
	write("cron.yaml", strings.NewReplacer("apps/v1", "batch/v1", "Deployment", "CronJob", "  template:", "  jobTemplate:\n   spec:\n    template:", "\n    ", "\n      ").Replace(web))
	write("kustomization.yaml", "resources: [web.yaml]\nnamePrefix: a-\n")
	write("values.yaml", "metadata: text\nkind: []\n")
	write("node.yaml", "apiVersion: longhorn.io/v1beta2\nkind: Node\nmetadata: {name: n1, namespace: longhorn-system}\n")
	write("router.yaml", "apiVersion: network.operator.openshift.io/v1\nkind: EgressRouter\nmetadata: {name: a}\n")
	write("applications.yaml", "apiVersion: argoproj.io/v1alpha1\nkind: ApplicationSet\nmetadata: {name: a}\n"+
		"spec: {template: {metadata: {annotations: {sallyport.dev/egress-routes: none}}, spec: {project: a}}}\n")
	write("allowed.yaml", "apiVersion: example.com/v1\nkind: AllowList\nmetadata: {name: a}\n")
	write("tsconfig.json", "{\n  // of another\n  \"a\": 1,\n}\n")
	write("package.json", `["a"]`)
	write("chart/templates/web.yaml", strings.Replace(web, "payments", "{{ .Values.route }}", 1)+"{{- if .Values.more }}\n  a: b\n{{- end }}\n")
	write("chart/Chart.yaml", "apiVersion: v2\nname: web\n")
	write("twice.yaml", "a: 1\na: 2\n")
	write("latin.yaml", "a: caf\xe9\n")
	write("chart/templates/route.yaml", strings.Replace(routeYAML, "192.0.2.10", `"{{ .Values.vip }}"`, 1))
	write("chart/templates/kyc.yaml", strings.NewReplacer("payments", `"{{ .Values.route }}"`, "{name: web,", "{name: kyc,").Replace(web))
	write("chart/templates/test.yaml", "apiVersion: v1\nkind: Pod\nmetadata: {name: '{{ .Release.Name }}-test'}\n")
	write("clusters/route.yaml", strings.Replace(routeYAML, "192.0.2.10", "${payments_vip}", 1))
	write("overlays/prod/kustomization.yaml", "resources: [../../web.yaml]\npatches: [{path: vip.yaml}, {path: ../shut.yaml}]\npatchesStrategicMerge: [old.yaml]\n")
	const patch = "apiVersion: sallyport.dev/v1alpha1\nkind: EgressRoute\nmetadata: {name: payments}\nspec: {vip: 192.0.2.11}\n"
	write("overlays/prod/vip.yaml", patch)
	write("overlays/prod/old.yaml", patch)
	write("overlays/shut.yaml", patch)
	write("staging/routes.yaml", strings.Replace(routeYAML, "{}", "{matchLabels: {team: checkout}}", 1)+shop)
	check := func(want ...string) {
		t.Helper()
		found, err := Check([]string{dir}, nil, nil)
		must(t, err)
		if len(found.Problems) != len(want) {
			t.Fatalf("%v, want %q", found.Problems, want)
		}
		for i, p := range found.Problems {
			if !strings.HasPrefix(p.String(), want[i]) {
				t.Errorf("%s, want %s", p, want[i])
			}
		}
	}
	check()
	const no = "metadata.annotations[sallyport.dev/egress-routes]: there is no EgressRoute paymnts"
	write("web.yaml", strings.Replace(web, "payments", "paymnts", 1))
	check(filepath.Join(dir, "web.yaml") + ":10: Deployment shop/web: spec.template." + no)
	write("web.yaml", strings.NewReplacer("payments", "paymnts", ", namespace: shop", "").Replace(web))
	check(filepath.Join(dir, "web.yaml") + ":10: Deployment web: spec.template." + no)
	// Which namespace it comes to, who applies it decides.
	write("web.yaml", strings.Replace(web, ", namespace: shop", "", 1))
	check()
	write("web.yaml", web)
	write("routes.yaml", strings.Replace(routeYAML, "{}", "{matchLabels: {team: kyc}}", 1)+shop)
	found, err := Check([]string{dir}, nil, nil)
	must(t, err)
	if len(found.Problems) != 2 || !strings.Contains(found.Problems[1].String(), "EgressRoute payments does not allow namespace shop") {
		t.Errorf("a workload and a job in a namespace that is not admitted: %v", found.Problems)
	}
}

// Which routes there are, a repository of applications does not know. Of the folders of one, each may be for
// another cluster.
func TestCheckMissesNothingOfOtherFolders(t *testing.T) {
	dir := t.TempDir()
	check := func(want ...string) {
		t.Helper()
		found, err := Check([]string{dir}, nil, nil)
		must(t, err)
		for i, p := range found.Problems {
			if i >= len(want) || !strings.HasPrefix(p.String(), filepath.Join(dir, want[i])) {
				t.Errorf("%s, want %q", p, want)
			}
		}
		if len(found.Problems) < len(want) {
			t.Errorf("%v, want %q", found.Problems, want)
		}
	}
	write(t, filepath.Join(dir, "prod/web.yaml"), web+strings.Replace(shop, "{name: shop,", "{name: shop, annotations: {sallyport.dev/egress-routes: payments},", 1))
	check()
	write(t, filepath.Join(dir, "prod/route.yaml"), routeYAML)
	write(t, filepath.Join(dir, "staging/route.yaml"), routeYAML)
	write(t, filepath.Join(dir, "staging/web.yaml"), strings.Replace(web, "payments", "paymnts", 1))
	check("staging/web.yaml:10: Deployment shop/web: spec.template.metadata.annotations[sallyport.dev/egress-routes]: there is no EgressRoute paymnts")
	write(t, filepath.Join(dir, "staging/web.yaml"), web)
	write(t, filepath.Join(dir, "staging/twice.yaml"), routeYAML)
	check("staging/twice.yaml:1: EgressRoute payments: is also in " + filepath.Join(dir, "staging/route.yaml"))
}

func TestCheckNotesWhatItSkipsInARepository(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "nodes/a.yaml"), nodeYAML)
	write(t, filepath.Join(dir, "a/route.yaml"), routeYAML)
	write(t, filepath.Join(dir, "b/route.yaml"), routeYAML)
	write(t, filepath.Join(dir, "flux.yaml"), strings.Replace(routeYAML, "192.0.2.10", "${vip}", 1))
	write(t, filepath.Join(dir, "helm.yaml"), strings.Repeat("---\n"+routeYAML+"{{- end }}\n", 2))
	write(t, filepath.Join(dir, "other.yaml"), "{{- end }}\n")
	found, err := Check([]string{dir}, nil, nil)
	must(t, err)
	want := []string{"flux.yaml:1: not checked", "helm.yaml:1: not checked", "b/route.yaml:1: EgressRoute payments: is also in"}
	says := func(p cluster.Problem, want string) bool {
		return strings.HasPrefix(p.String(), filepath.Join(dir, want))
	}
	if len(found.Problems) > 0 || !slices.EqualFunc(found.Notes, want, says) {
		t.Errorf("%v, notes %v, want %q", found.Problems, found.Notes, want)
	}
}

func TestCheckNotesOnlyWhatTheManifestsShow(t *testing.T) {
	route := strings.Replace(routeYAML, "{}", "{matchLabels: {team: kyc}}\n  podSelector: {matchLabels: {app: webb}}", 1)
	pods := "---\n" + strings.Replace(web, "sallyport.dev/egress-routes", "a", 1)
	for text, want := range map[string]string{
		route:               "",
		route + pods:        "",
		route + pods + shop: "spec.namespaceSelector: matches no namespace",
		strings.Replace(route, "{matchLabels: {team: kyc}}", "{}", 1) + pods: "spec.podSelector: matches no pod",
	} {
		found, err := Check([]string{Stdin}, strings.NewReader(text), nil)
		must(t, err)
		if len(found.Problems) > 0 || (want == "") != (len(found.Notes) == 0) || want != "" && !strings.Contains(found.Notes[0].String(), want) {
			t.Errorf("%v, notes %v, want %q", found.Problems, found.Notes, want)
		}
	}
}

func TestCheckReadsTheStandardInput(t *testing.T) {
	found, err := Check([]string{Stdin}, strings.NewReader(routeYAML+shop+"---\n"+strings.Replace(web, "payments", "paymnts", 1)), nil)
	must(t, err)
	if len(found.Problems) != 1 || !strings.HasPrefix(found.Problems[0].String(), "standard input:24: Deployment shop/web: ") {
		t.Errorf("%v", found.Problems)
	}
	for _, kind := range []string{"NODE", "Pods", "Namespce"} {
		found, err = Check([]string{Stdin}, strings.NewReader("apiVersion: v1\nkind: "+kind+"\nmetadata: {name: a}\n"), nil)
		must(t, err)
		if len(found.Problems) != 1 || !strings.Contains(found.Problems[0].String(), kind+" is not supported here") {
			t.Errorf("a misspelt kind is passed over: %v", found.Problems)
		}
	}
	// What was named is to be read.
	found, err = Check([]string{Stdin}, strings.NewReader("a: b: c\n"), nil)
	must(t, err)
	if len(found.Problems) != 1 || !strings.HasPrefix(found.Problems[0].String(), "standard input:1: not YAML") {
		t.Errorf("%v", found.Problems)
	}
}
