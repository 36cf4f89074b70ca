package main

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

const examples = "../../examples"

func TestExamplesAreValid(t *testing.T) {
	files, err := filepath.Glob(examples + "/*.yaml")
	if err != nil || len(files) < 8 {
		t.Fatalf("examples: %v, %v", files, err)
	}
	var chart schema
	if err := json.Unmarshal([]byte(page(t, "../../charts/sallyport/values.schema.json")), &chart); err != nil {
		t.Fatal(err)
	}
	index := page(t, examples+"/README.md")
	for _, file := range append(files, examples+"/hosts") {
		if !strings.Contains(index, "]("+filepath.Base(file)+")") {
			t.Errorf("examples/README.md does not list %s", file)
		}
		if strings.HasSuffix(file, "-values.yaml") { // check skips Helm values
			var values map[string]any
			if err := yaml.Unmarshal([]byte(page(t, file)), &values); err != nil {
				t.Errorf("%s: %v", file, err)
			}
			chart.holds(t, file, values)
			continue
		}
		var out strings.Builder
		cmd := checkCommand()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs([]string{"--resolve=false", file})
		if err := cmd.Execute(); err != nil {
			t.Errorf("sallyport check %s: %v\n%s", file, err, out.String())
		}
	}
}

// A page quotes an example by naming the file after the language of a fenced block.
func TestPagesQuoteTheExamplesAsTheyAre(t *testing.T) {
	quotation, seen := regexp.MustCompile("(?ms)^```\\w+ examples(/\\S+)\n(.*?)^```$"), 0
	for file, text := range pages(t) {
		for _, m := range quotation.FindAllStringSubmatch(text, -1) {
			seen++
			if want := page(t, examples+m[1]); m[2] != want {
				t.Errorf("%s: its quotation of examples%s differs from the file:\n%s", file, m[1], want)
			}
		}
	}
	if seen < 6 {
		t.Errorf("only %d quotations found", seen)
	}
}

// fields returns the path of each field below a schema. It does not enter the types that Kubernetes defines.
func (s schema) fields(at string) (all []string) {
	if s.Items != nil {
		return s.Items.fields(at + "[]")
	}
	for name, below := range s.Properties {
		all = append(all, at+"."+name)
		if name != "conditions" && !strings.HasSuffix(name, "Selector") {
			all = append(all, below.fields(at+"."+name)...)
		}
	}
	return all
}

func TestTheReferenceHasEveryFieldOfTheCRD(t *testing.T) {
	root, reference := routeSchema(t), page(t, "../../docs/reference/egressroute.md")
	fields := append(root.Properties["spec"].fields("spec"), root.Properties["status"].fields("status")...)
	if len(fields) < 20 {
		t.Fatalf("the CRD has only %v", fields)
	}
	for _, field := range fields {
		if !strings.Contains(reference, "\n| `"+field+"` |") {
			t.Errorf("docs/reference/egressroute.md has no row for %s", field)
		}
	}
}
