package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/released"
)

// untidy has manifests whose first lines say what check prints for them: "# note: TEXT", "# problem: TEXT" or
// "# accepted: TEXT".
const untidy = "../../released/untidy"

// checkInput is a file and the environment in which it is checked.
type checkInput struct {
	name, text string
	env        []string
	expected   string // lines like those at the top of an untidy manifest
}

var expectation = regexp.MustCompile(`(?m)^# (note|problem|accepted): (.*)$`)

// Users' pipelines stop if check fails for manifests that it accepted before an upgrade.
func TestReleasedChecksAcceptNothingThatFailsToday(t *testing.T) {
	programs := releasedPrograms(t)
	for _, in := range slices.Concat(untidyManifests(t), generatedManifests(t)) {
		t.Run(in.name, func(t *testing.T) {
			file := in.prepare(t)
			out, ok := checkToday(file)
			bad := strings.Contains(in.expected, "# problem:")
			if version := acceptedBy(t, programs, file); ok == bad || ok != (version != "") {
				t.Errorf("accepted today: %t, want %t; accepted by the release %q; check prints:\n%.2000s", ok, !bad, version, out)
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

func TestReleasedChecksAcceptNoMutationThatFailsToday(t *testing.T) {
	programs := releasedPrograms(t)
	corpus := slices.DeleteFunc(untidyManifests(t), func(in checkInput) bool { return !strings.Contains(in.expected, "# accepted:") })
	const seeds = 120
	accepted := 0
	for seed := range seeds {
		in := corpus[seed%len(corpus)]
		in.text = mutate(t, rand.New(rand.NewPCG(uint64(seed), 0)), in.text)
		file := in.prepare(t)
		if out, ok := checkToday(file); ok {
			accepted++
		} else if version := acceptedBy(t, programs, file); version != "" {
			t.Errorf("seed %d: %s accepts\n%s\nand today's check prints:\n%s", seed, version, in.text, out)
		}
	}
	if accepted < seeds/10 || accepted > seeds*9/10 {
		t.Errorf("check accepts %d of %d mutations, so they are too alike to show anything", accepted, seeds)
	}
}

func releasedPrograms(t *testing.T) map[string]string {
	programs := map[string]string{}
	for _, version := range released.Versions(t) {
		programs[version] = released.Program(t, version)
	}
	return programs
}

// prepare sets the environment, writes the file and returns its path.
func (in checkInput) prepare(t *testing.T) string {
	t.Setenv("SALLYPORT_RESOLVE", "false") // not the flag, which 0.1.0 lacks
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

func checkToday(file string) (printed string, ok bool) {
	var out bytes.Buffer
	cmd := rootCommand()
	cmd.SetArgs([]string{"check", file})
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	err := cmd.Execute()
	return out.String(), err == nil
}

// acceptedBy returns the oldest release whose check accepts the file, or "".
func acceptedBy(t *testing.T, programs map[string]string, file string) string {
	for _, version := range slices.Sorted(maps.Keys(programs)) {
		out, err := exec.Command(programs[version], "check", file).CombinedOutput()
		if err == nil {
			return version
		}
		if exit, is := errors.AsType[*exec.ExitError](err); !is || exit.ExitCode() != 1 {
			t.Fatalf("check of %s: %v: %s", version, err, out)
		}
	}
	return ""
}

func untidyManifests(t *testing.T) (all []checkInput) {
	files, err := filepath.Glob(untidy + "/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("no manifests in %s: %v", untidy, err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, checkInput{name: filepath.Base(file), text: string(text), expected: string(text)})
	}
	return all
}

// generatedManifests returns the inputs that are too large for the repository, or need more than a YAML file.
func generatedManifests(t *testing.T) []checkInput {
	texts := map[string]string{}
	for _, in := range untidyManifests(t) {
		texts[in.name] = in.text
	}
	egress := texts["egress.yaml"]
	callbacks := texts["callbacks.yaml"]
	// many repeats the format, in which HIGH and LOW are the two bytes of a counter.
	many := func(n int, format string) string {
		var b strings.Builder
		for i := range n {
			b.WriteString(strings.NewReplacer("HIGH", fmt.Sprint(i/256), "LOW", fmt.Sprint(i%256)).Replace(format))
		}
		return b.String()
	}
	edit := func(name, text, old, now, note string) checkInput {
		if !strings.Contains(text, old) {
			t.Fatalf("%s: the manifest has no %q", name, old)
		}
		return checkInput{name: name + ".yaml", text: strings.Replace(text, old, now, 1), expected: "# note: " + note}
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
		{name: "latin-1.json", text: `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop", "annotations": {"owner": "Jos` + "\xe9" + `"}}}`, expected: "# note: not UTF-8"},
		edit("many-endpoints", callbacks, "endpoints: [", "endpoints: [{addresses: ["+many(513, "10.1.HIGH.LOW,")+"]}, ", "ports times pods exceed 512"),
		edit("many-slices", callbacks, "---\n", many(257, slice)+"---\n", "has 258 EndpointSlices"),
		edit("many-source-ranges", callbacks, "SourceRanges: [", "SourceRanges: ["+many(4096, "10.HIGH.LOW.0/24,"), "only the first 4096 are used"),
		edit("many-ports", callbacks, "targetPort: 8443}", "targetPort: 8443}"+many(1024, ", {port: 443}"), "only the first 1024 are used"),
		edit("many-labels", egress, "team: checkout", many(2000, "label-HIGH-LOW.example.com/name: some-value, ")+"team: checkout", "bytes of labels"),
		edit("long-annotation", egress, "egress-routes: kyc", "egress-routes: 'kyc"+many(64, ", kyc")+"'", "lists 65 routes"),
		edit("many-pieces", egress, "destinations: [{cidr: 198.51.100.0/24}]\n", "destinations:\n"+many(3, pieces), "split the destinations"),
	}
}

// oddValues are what people write by mistake.
var oddValues = []any{nil, "", 0, 70000, true, "tcp", "None", "443", "192.0.2.1", "10.244.1.10", "10.244.0.0/16", "2001:db8::1", []any{}, map[string]any{}}

// mutate removes a document, or removes, repeats or replaces one value in a document.
func mutate(t *testing.T, random *rand.Rand, text string) string {
	documents := strings.Split(text, "---\n")
	at := random.IntN(len(documents))
	var document map[string]any
	if err := yaml.Unmarshal([]byte(documents[at]), &document); err != nil {
		t.Fatal(err)
	}
	changes := []func(){func() { document = nil }}
	odd := oddValues[random.IntN(len(oddValues))]
	var visit func(value any)
	visit = func(value any) {
		switch value := value.(type) {
		case map[string]any:
			for _, key := range slices.Sorted(maps.Keys(value)) {
				if key == "apiVersion" || key == "kind" {
					continue
				}
				changes = append(changes, func() { delete(value, key) }, func() { value[key] = odd })
				if list, is := value[key].([]any); is {
					changes = append(changes, func() { value[key] = slices.Repeat(list, 2) }, func() { value[key] = append(list, odd) })
				}
				visit(value[key])
			}
		case []any:
			for _, item := range value {
				visit(item)
			}
		}
	}
	visit(document)
	changes[random.IntN(len(changes))]()
	changed, err := yaml.Marshal(document)
	if err != nil {
		t.Fatal(err)
	}
	documents[at] = string(changed)
	return strings.Join(documents, "---\n")
}
