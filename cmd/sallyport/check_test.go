package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// untidy has manifests whose first lines say what check prints for them: "# note: TEXT", "# problem: TEXT" or
// "# accepted: TEXT".
const untidy = "../../e2e/released/untidy"

// checkInput is a file and the environment in which it is checked.
type checkInput struct {
	name, text string
	env        []string
	expected   string // lines like those at the top of an untidy manifest
}

var expectation = regexp.MustCompile(`(?m)^# (note|problem|accepted): (.*)$`)

func TestCheckFailsUnlessAFindingMayBeIntended(t *testing.T) {
	for _, in := range slices.Concat(untidyManifests(t), generatedManifests(t)) {
		t.Run(in.name, func(t *testing.T) {
			out, ok := runCheck(in.prepare(t))
			if want := !strings.Contains(in.expected, "# problem:"); ok != want {
				t.Errorf("accepted: %t, want %t; check prints:\n%.2000s", ok, want, out)
			}
			for _, want := range expectation.FindAllStringSubmatch(in.expected, -1) {
				if !slices.ContainsFunc(strings.Split(out, "\n"), func(line string) bool {
					return strings.Contains(line, want[2]) && strings.HasPrefix(line, "note: ") == (want[1] == "note")
				}) {
					t.Errorf("no %q in:\n%.2000s", want[0], out)
				}
			}
		})
	}
}

func TestCheckPrintsTheCauseFirst(t *testing.T) {
	for name, c := range map[string]struct{ file, old, now, cause, consequence string }{
		"an unreadable route": {"callbacks.yaml", "spec:\n  vip", "spec:\n\tvip", "a tab indents", "there is no EgressRoute pay"},
		"an unreadable Pod":   {"callbacks.yaml", "status: {phase", "\tstatus: {phase", "a tab indents", "no ready pod"},
		"an invalid port": {"callbacks.yaml", "{name: https, protocol: TCP, port: 443,", "{name: https}, {name: web, port: 443,",
			"Service shop/hooks: spec.ports[0].port", "has no TCP port of this name"},
	} {
		out, _ := runCheck(checkInput{name: "z.yaml", text: strings.Replace(untidyText(t, c.file), c.old, c.now, 1)}.prepare(t))
		if first, rest, _ := strings.Cut(out, "\n"); !strings.Contains(first, c.cause) || !strings.Contains(rest, c.consequence) {
			t.Errorf("%s:\n%s", name, out)
		}
	}
}

// prepare sets the environment, writes the file and returns its path.
func (in checkInput) prepare(t *testing.T) string {
	for _, variable := range in.env {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	file := filepath.Join(t.TempDir(), in.name)
	if err := os.WriteFile(file, []byte(in.text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func runCheck(path string) (printed string, ok bool) {
	var out bytes.Buffer
	cmd := rootCommand()
	cmd.SetArgs([]string{"check", "--resolve=false", path})
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err := cmd.Execute()
	return out.String(), err == nil
}

func untidyManifests(t *testing.T) (all []checkInput) {
	files, err := filepath.Glob(untidy + "/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no manifests in %s: %v", untidy, err)
	}
	for _, file := range files {
		text := untidyText(t, filepath.Base(file))
		all = append(all, checkInput{name: filepath.Base(file), text: text, expected: text})
	}
	return all
}

func untidyText(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(untidy, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// generatedManifests returns the inputs that are too large for the repository, or need more than a YAML file.
func generatedManifests(t *testing.T) []checkInput {
	egress := untidyText(t, "egress.yaml")
	callbacks := untidyText(t, "callbacks.yaml")
	// many repeats the format, in which HIGH and LOW are the two bytes of a counter.
	many := func(n int, format string) string {
		var b strings.Builder
		for i := range n {
			b.WriteString(strings.NewReplacer("HIGH", fmt.Sprint(i/256), "LOW", fmt.Sprint(i%256)).Replace(format))
		}
		return b.String()
	}
	edit := func(name, text, old, now, problem string) checkInput {
		if !strings.Contains(text, old) {
			t.Fatalf("%s: the manifest has no %q", name, old)
		}
		return checkInput{name: name + ".yaml", text: strings.Replace(text, old, now, 1), expected: "# problem: " + problem}
	}
	routes := many(31, "---\n{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: rLOW},\n"+
		"  spec: {vip: 192.0.2.LOW, namespaceSelector: {}, destinations: [{cidr: 203.0.113.LOW/32}]}}\n")
	slice := "---\n{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4, ports: [{name: https, port: 8443}], endpoints: [],\n" +
		"  metadata: {name: a-HIGH-LOW, namespace: shop, labels: {kubernetes.io/service-name: hooks}}}\n"
	pieces := "  - {cidr: 100.64.0.0/16, except: [" + many(64, "100.64.LOW.0/25,") + "], ports: [" + many(31, "{port: 1LOW},") + "{port: 2LOW}]}\n"
	return []checkInput{
		{name: "many-vips.yaml", text: routes, expected: "# note: do not fit --mark-mask"},
		{name: "other-vips.yaml", text: egress, env: []string{"SALLYPORT_VIP=192.0.2.99 198.51.100.1"}, expected: "# note: no gateway holds 192.0.2.10"},
		{name: "narrow-mask.yaml", text: routes, env: []string{"SALLYPORT_MARK_MASK=0x300"}, expected: "# note: do not fit --mark-mask 0x300"},
		{name: "invalid-variable.yaml", text: egress, env: []string{"SALLYPORT_VIP=none"}, expected: "# note: are ignored"},
		{name: "latin-1.json", text: `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "annotations": {"owner": "Jos` + "\xe9" + `"}}}`, expected: "# problem: not UTF-8"},
		{name: "listed-vip.yaml", text: strings.Replace(egress, "192.0.2.1}", "192.0.2.1}, {type: InternalIP, address: 192.0.2.10}", 1), expected: "# note: is an address of Node n1"},
		{name: "names-port.yaml", text: strings.ReplaceAll(callbacks, "port: 443", "port: 7966"), expected: "# note: used by --names-port"},
		edit("misspelt-key", egress, "egress-routes:", "egress-route:", "this key is unknown"),
		edit("label-for-annotation", egress, "web}, annotations: {", "web, ", "this label selects no route"),
		edit("many-wildcards", egress, "{cidr: 198.51.100.0/24}", many(50, "{host: '**.aLOW.example'},"), "the wildcards of all routes need"),
		edit("many-endpoints", callbacks, "endpoints: [", "endpoints: [{addresses: ["+many(513, "10.1.HIGH.LOW,")+"]}, ", "ports times pods exceed 512"),
		edit("many-slices", callbacks, "---\n", many(257, slice)+"---\n", "has 258 EndpointSlices"),
		edit("many-source-ranges", callbacks, "SourceRanges: [", "SourceRanges: ["+many(4096, "10.HIGH.LOW.0/24,"), "only the first 4096 are used"),
		edit("many-ports", callbacks, "targetPort: 8443}", "targetPort: 8443}"+many(1024, ", {port: 443}"), "only the first 1024 are used"),
		edit("many-labels", egress, "team: checkout", many(2000, "label-HIGH-LOW.example.com/name: some-value, ")+"team: checkout", "bytes of labels"),
		edit("long-annotation", egress, "egress-routes: kyc", "egress-routes: 'kyc"+many(64, ", kyc")+"'", "lists 65 routes"),
		edit("many-pieces", egress, "destinations: [{cidr: 198.51.100.0/24}]\n", "destinations:\n"+many(3, pieces), "split the destinations"),
	}
}
