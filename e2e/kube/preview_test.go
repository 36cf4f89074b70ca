package kube_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// previewer returns a function that runs `sallyport check --cluster` with the input and the arguments.
func previewer(t *testing.T) func(input string, args ...string) (out string, status int) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "sallyport")
	if out, err := exec.Command("go", "build", "-o", program, "github.com/sallyport/sallyport/cmd/sallyport").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return func(input string, args ...string) (string, int) {
		cmd := exec.Command(program, append([]string{"check", "--cluster", "--resolve=false", "--kubeconfig", server.Kubeconfig}, args...)...)
		cmd.Stdin = strings.NewReader(input)
		out, _ := cmd.CombinedOutput() // the caller judges the exit status
		return string(out), cmd.ProcessState.ExitCode()
	}
}

func paymentsRoute(vip, more string) string {
	return fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: payments}, spec: {vip: %s,
namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}, destinations: [{cidr: 203.0.113.0/24}], %s}}`, vip, more)
}

// previewedCluster has two teams, of which shop's user is dev, and a gateway's pod.
const previewedCluster = `
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: previewed, annotations: {sallyport.dev/egress-routes: crm}}}
---
{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: crm},
 spec: {vip: 192.0.2.11, namespaceSelector: {}, destinations: [{cidr: 198.51.100.0/24}]}}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: previewer},
 rules: [{apiGroups: [sallyport.dev], resources: [egressroutes], verbs: [list]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: previewer},
 roleRef: {kind: ClusterRole, name: previewer}, subjects: [{kind: User, name: dev}, {kind: User, name: intern}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: pods, namespace: previewed},
 rules: [{apiGroups: [""], resources: [pods], verbs: [list]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: pods, namespace: previewed},
 roleRef: {kind: Role, name: pods}, subjects: [{kind: User, name: intern}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: previewer, namespace: shop},
 rules: [{apiGroups: [""], resources: [pods, namespaces], verbs: [get, list]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: previewer, namespace: shop},
 roleRef: {kind: Role, name: previewer}, subjects: [{kind: User, name: dev}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: sallyport-gateway-0, namespace: sallyport,
  labels: {app.kubernetes.io/name: sallyport, app.kubernetes.io/component: gateway},
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: sallyport-gateway, uid: a, controller: true}]},
 spec: {hostNetwork: true, containers: [{name: c, image: i, args: [--vip=192.0.2.10-192.0.2.11]}]}}
`

func TestAChangeIsPreviewed(t *testing.T) {
	api, preview := admin(t), previewer(t)
	api.addNode(t, 1)
	kubectl(t, previewedCluster+"---\n"+paymentsRoute("192.0.2.10", "podSelector: {}"), "apply", "-f", "-")
	for i, name := range []string{"shop/web-0", "shop/web-1", "shop/cart-0", "previewed/db-0"} {
		p := pod("", "n1")
		p.Namespace, p.Name, _ = strings.Cut(name, "/")
		app := p.Name[:len(p.Name)-2]
		p.Labels = map[string]string{"app": app}
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: app + "-7c9f8", UID: "a", Controller: new(true)}}
		must(t, api.addPod(t.Context(), p, fmt.Sprint("10.244.1.", i+1), "10.0.0.1"))
	}
	t.Cleanup(func() { kubectl(t, "", "delete", "pods", "-A", "--all", "--force") })
	versions := func() string {
		out, err := server.Kubectl(t.Context(), "", "get", "egressroutes,pods,namespaces", "-A", "-o", "jsonpath={range .items[*]}{.metadata.name}={.metadata.resourceVersion} {end}")
		must(t, err)
		return out
	}
	before := versions()

	page, err := os.ReadFile("../../docs/guides/preview.md")
	must(t, err)
	_, shown, _ := strings.Cut(string(page), "--cluster payments.yaml\n")
	shown, _, _ = strings.Cut(shown, "```")
	narrowed := paymentsRoute("192.0.2.11", "podSelector: {matchLabels: {app: web}}")
	if out, status := preview(narrowed, "-"); out != shown || status != 3 {
		t.Errorf("the manual's example gives the exit status %d, and\n%s", status, out)
	}
	exclusive := paymentsRoute("192.0.2.10", "podSelector: {}, exclusive: true")
	const cart = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: cart},
spec: {template: {metadata: {annotations: {sallyport.dev/egress-routes: crm}}, spec: {containers: [{name: c}]}}}}`
	for _, c := range []struct {
		input, args string
		status      int
		says        []string
		omits       string
	}{
		{paymentsRoute("192.0.2.10", "podSelector: {}"), "-", 0, []string{"No pod's connections change"}, "note"},
		{cart, "-n shop -", 0, []string{"1 pod: shop/cart-0", "gains     198.51.100.0/24"}, "web"},
		{exclusive, "-", 3, []string{"previewed/db-0", "blocked (route payments is exclusive)", "Exclusive routes take"}, "shop/"},
		{exclusive, "--as dev -", 3, []string{"only those of: shop", "Exclusive routes take"}, "previewed/"},
		{narrowed, "--as dev -", 3, []string{"only those of: shop", "shop/cart-0", "every VIP is assumed"}, "problem:"},
		{narrowed, "--as stranger -", 2, []string{"readers"}, "shop/"},
		{paymentsRoute("192.0.2.99", "podSelector: {}"), "-", 1, []string{"3 pods", "no gateway has the VIP 192.0.2.99", "problem: "}, "previewed/"},
		{paymentsRoute("nothing", ""), "-", 1, []string{"spec.vip", "nothing was previewed"}, "No pod"},
		{"{apiVersion: v1, kind: Namespace, metadata: {name: previewed}}", "-", 3, []string{"previewed/db-0", "loses     198.51.100.0/24"}, "shop/"},
		{"", "--delete egressroute/payments", 3, []string{"3 pods", "loses", "30s"}, "previewed/"},
		{narrowed, "--delete -", 3, []string{"3 pods", "loses"}, "previewed/"},
		{"", "--delete egressroute/crm", 1, []string{"previewed/db-0", "blocked", "there is no EgressRoute crm"}, "shop/"},
		{"", "--delete egressroute.sallyport.dev/payments --as intern -n previewed", 2, []string{"incomplete", "pods: previewed, shop"}, "No pod"},
		{"# kustomize has failed\n", "-", 1, []string{"are empty"}, "No pod"},
		{"", "--delete egressroute/typo", 1, []string{"no EgressRoute typo"}, "No pod"},
	} {
		out, status := preview(c.input, strings.Fields(c.args)...)
		if status != c.status || !contains(out, c.says...) || strings.Contains(out, c.omits) {
			t.Errorf("%s with %s: want the exit status %d and %q without %q, got %d:\n%s", c.args, c.input, c.status, c.says, c.omits, status, out)
		}
	}
	var answer struct {
		Pods           []struct{ Names []string }
		Harmful        bool
		OnlyNamespaces []string
	}
	out, _ := preview(narrowed, "--as", "dev", "-o", "json", "-")
	if err := json.Unmarshal([]byte(out), &answer); err != nil || fmt.Sprint(answer) != "{[{[shop/cart-0]} {[shop/web-0 shop/web-1]}] true [shop]}" {
		t.Errorf("%v: %s", err, out)
	}
	if after := versions(); after != before {
		t.Errorf("a preview has changed an object: the versions were\n%s\nand are\n%s", before, after)
	}
}

// TestAPreviewEqualsWhatKubectlThenDoes previews each change as a user who may only read. It then applies the change.
func TestAPreviewEqualsWhatKubectlThenDoes(t *testing.T) {
	api, preview := admin(t), previewer(t)
	api.addNode(t, 1)
	route := func(spec string) string {
		return `{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: merged}, spec: {vip: 192.0.2.10,
namespaceSelector: {matchLabels: {team: a}}, destinations: [{cidr: 203.0.113.0/24}], ` + spec + `}}`
	}
	namespace := func(labels string) string {
		return `{apiVersion: v1, kind: Namespace, metadata: {name: merged, ` + labels + `}}`
	}
	deployment := func(metadata, image string) string {
		return `{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: merged}, spec: {selector: {matchLabels: {id: w}},
template: {metadata: {labels: {id: w, ` + metadata + `}}, spec: {containers: [{name: c, image: ` + image + `}]}}}}`
	}
	const (
		apply, theirs, ours = "apply -f -", "apply --server-side --field-manager=platform -f -", "apply --server-side --force-conflicts -f -"
		web, tier           = "podSelector: {matchLabels: {app: web}}", "podSelector: {matchLabels: {tier: x}}"
		patchTier           = `patch egressroute merged --type=merge -p {"spec":{"podSelector":{"matchLabels":{"tier":"x"}}}}`
		team, unchanged     = "labels: {team: a}", "No pod's connections change"
	)
	type step struct{ args, input string }
	kubectl(t, namespace(""), "create", "-f", "-")
	kubectl(t, "", "create", "clusterrole", "merged", "--verb=get,list", "--resource=egressroutes,namespaces,pods,deployments")
	kubectl(t, "", "create", "clusterrolebinding", "merged", "--clusterrole=merged", "--user=reader")
	p := pod("web-1-a", "n1")
	p.Namespace, p.Labels = "merged", map[string]string{"id": "w", "app": "web", "injected": "yes"}
	p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "web-1", UID: "a", Controller: new(true)}}
	must(t, api.addPod(t.Context(), p, "10.244.1.9", "10.0.0.1"))
	t.Cleanup(func() { kubectl(t, "", "delete", "pods", "-n", "merged", "--all", "--force") })
	// reset leaves a namespace without labels and owners, because no controller would finish its deletion.
	reset := func() {
		kubectl(t, "", "delete", "-n", "merged", "--ignore-not-found", "egressroute/merged", "deployment/web")
		kubectl(t, "", "patch", "namespace", "merged", "--type=merge", "-p",
			`{"metadata": {"labels": null, "annotations": null, "managedFields": [{}]}}`)
	}
	t.Cleanup(reset)
	inTeam, selected := step{apply, namespace(team)}, step{apply, route(web)}
	for _, c := range []struct {
		name   string
		before []step
		change step
		flags  string
		status int
		says   string
		// field is the JSONPath that decides the outcome, and stored is its value after the change.
		field, stored string
	}{
		{"a patched selector stays", []step{inTeam, {apply, route("podSelector: {}")}, {patchTier, ""}}, selected,
			"", 0, unchanged, ".spec.podSelector.matchLabels.tier", "x"},
		{"a patched field stays", []step{inTeam, {apply, route("")}, {`patch egressroute merged --type=merge -p {"spec":{"podSelector":{}}}`, ""}},
			step{apply, strings.Replace(route(""), ".10", ".11", 1)}, "", 3, "changes", ".spec.podSelector", "{}"},
		{"an applied field goes", []step{inTeam, selected}, step{apply, route("")}, "", 3, "loses", ".spec.podSelector", ""},
		{"a recreated route is not merged", []step{inTeam, selected, {patchTier, ""}}, step{"replace --force -f -", route(web)},
			"--delete egressroute/merged", 0, "gains", ".spec.podSelector.matchLabels.tier", ""},
		{"the server replaces a selector", []step{inTeam, {ours, route(web)}, {patchTier, ""}}, step{ours, route(web)},
			"--field-manager kubectl", 0, "gains", ".spec.podSelector.matchLabels.tier", ""},
		{"the applier is not named", []step{inTeam, {ours, route(web)}}, step{apply, route("")},
			"", 2, "--field-manager", ".spec.podSelector.matchLabels.app", "web"},
		{"the applier is named", []step{inTeam, {ours, route(web)}}, step{ours, route("")},
			"--field-manager kubectl", 3, "loses", ".spec.podSelector", ""},
		{"another applier's label stays", []step{selected, {theirs, namespace(team)}, {apply, namespace("")}}, step{apply, namespace("")},
			"", 0, unchanged, ".metadata.labels.team", "a"},
		{"a shared label stays", []step{selected, {theirs, namespace(team)}, {ours, namespace(team)}}, step{ours, namespace("")},
			"--field-manager kubectl", 0, unchanged, ".metadata.labels.team", "a"},
		{"kubectl removes all labels with its last", []step{selected, {theirs, namespace(team)}, {apply, namespace("labels: {b: c}")}},
			step{apply, namespace("")}, "", 3, "loses", ".metadata.labels.team", ""},
		{"a webhook's label stays", []step{inTeam, {apply, route("podSelector: {matchLabels: {injected: 'yes'}}")}, {apply, deployment("app: web", "a")}},
			step{apply, deployment("", "b")}, "", 0, unchanged, ".spec.template.metadata.labels.app", ""},
		{"a template's label goes", []step{inTeam, selected, {apply, deployment("app: web", "a")}},
			step{apply, deployment("", "a")}, "", 3, "loses", ".spec.template.metadata.labels.app", ""},
		{"a template's patched label stays", []step{inTeam, selected, {apply, deployment("", "a")},
			{`patch -n merged deployment web -p {"spec":{"template":{"metadata":{"labels":{"app":"web"}}}}}`, ""}},
			step{apply, deployment("", "b")}, "", 0, unchanged, ".spec.template.metadata.labels.app", "web"},
		{"a pod that stays keeps a label by hand", []step{inTeam, {apply, route(tier)}, {apply, deployment("", "a")}, {"label -n merged pod web-1-a tier=x", ""}},
			step{apply, deployment("", "a")}, "", 0, unchanged, ".metadata.generation", "1"},
		{"its replacement does not", []step{inTeam, {apply, route(tier)}, {apply, deployment("", "a")}},
			step{apply, deployment("", "b")}, "", 3, "loses", ".metadata.generation", "2"},
	} {
		reset()
		for _, s := range c.before {
			kubectl(t, s.input, strings.Fields(s.args)...)
		}
		if out, status := preview(c.change.input, strings.Fields(c.flags+" --as reader -")...); status != c.status || !contains(out, c.says) {
			t.Errorf("%s: want the exit status %d and %q, got %d:\n%s", c.name, c.status, c.says, status, out)
		}
		stored, err := server.Kubectl(t.Context(), c.change.input, append(strings.Fields(c.change.args), "-o", "jsonpath={"+c.field+"}")...)
		must(t, err)
		if stored = stored[strings.LastIndex(stored, "\n")+1:]; stored != c.stored { // replace first prints a line
			t.Errorf("%s: kubectl has left %s at %q, want %q", c.name, c.field, stored, c.stored)
		}
	}
}

func TestManyPodsArePreviewedInTwiceTheTimeOfTheirList(t *testing.T) {
	const many = 15_000
	// Deleting so many pods takes minutes, so the test has a server of its own.
	shared := server
	t.Cleanup(func() { server = shared })
	server = cluster.TestAPIServer(t)
	must(t, install(t.Context()))
	api, preview := admin(t), previewer(t)
	for n := range 150 {
		api.addNode(t, n+1)
	}
	fill(t, api, many, 150)
	route := strings.Replace(paymentsRoute("192.0.2.10", "podSelector: {}"), "shop", "default", 1)
	kubectl(t, route, "apply", "-f", "-")
	var lists, previews []time.Duration
	for range 3 {
		began := time.Now()
		kubectl(t, "", "get", "pods", "-A")
		lists = append(lists, time.Since(began))
		began = time.Now()
		if out, _ := preview(strings.Replace(route, "192.0.2.10", "192.0.2.11", 1), "-"); !strings.HasPrefix(out, fmt.Sprint(many, " pods")) {
			t.Fatal(out)
		}
		previews = append(previews, time.Since(began))
	}
	t.Logf("kubectl get pods -A takes %v, and the preview %v", lists, previews)
	if slices.Min(previews) > 2*slices.Min(lists) {
		t.Error("the preview takes more than twice as long")
	}
}
