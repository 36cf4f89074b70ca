package manifest

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/host/source/objects"
)

func TestALargeDocumentIsRefusedUnparsed(t *testing.T) {
	const entries = MostDocument / 4
	numbers := strings.Repeat("10, ", entries) + "10"
	for name, text := range map[string]string{
		"data.yaml":   "blocked:\n" + strings.Repeat("- 1\n", entries),
		"items.yaml":  "items:\n" + strings.Repeat("- 1\n", entries),
		"flow.yaml":   "kind: List\nitems: [" + numbers + "]\n",
		"item.yaml":   "kind: List\nitems:\n- [" + numbers + "]\n",
		"uneven.yaml": "kind: List\nitems:\n" + strings.Repeat("  - 1\n", entries) + "- 2\n",
		"data.json":   `{"items": [` + numbers + "]}",
		"object.json": `{"kind": "List", "items": {"a": [` + numbers + "]}}",
	} {
		if strings.HasSuffix(name, ".yaml") {
			text += "---\n" + routeYAML
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		c := parse(name, []byte(text), objects.NewIntern())
		runtime.ReadMemStats(&after)
		if len(c.problems) != 1 || !strings.Contains(c.problems[0].Message, "has more than 3 MiB") || len(c.objects) != strings.Count(text, "EgressRoute") {
			t.Errorf("%s: %d objects, %.300v", name, len(c.objects), c.problems)
		}
		if times := int(after.TotalAlloc-before.TotalAlloc) / len(text); times > 10 {
			t.Errorf("%s: parsing allocates %d times its size", name, times)
		}
	}
}

func TestALargeListIsReadItemByItem(t *testing.T) {
	const count = 50
	var items []any
	for i := range count {
		var pod map[string]any
		must(t, yaml.Unmarshal([]byte(podYAML(fmt.Sprint("p", i), fmt.Sprint("10.244.1.", i+1))), &pod))
		annotations := pod["metadata"].(map[string]any)["annotations"].(map[string]any)
		annotations["script"] = "items:\n- kind: Pod\n\n# no comment\n" + strings.Repeat("x", MostDocument/count)
		if i == count-1 {
			annotations["sallyport.dev/egress-routes"] = "paymnts"
		}
		items = append(items, pod)
	}
	var route any
	must(t, yaml.Unmarshal([]byte(routeYAML), &route))
	list := map[string]any{"apiVersion": "v1", "items": append(items, route), "kind": "List", "metadata": map[string]any{"resourceVersion": ""}}
	asYAML, err := yaml.Marshal(list)
	must(t, err)
	asJSON, err := json.MarshalIndent(list, "", "    ")
	must(t, err)
	_, sequence, _ := strings.Cut(string(asYAML), "\nitems:\n")
	sequence, _, _ = strings.Cut(sequence, "\nkind: List")
	for name, text := range map[string]string{
		"kubectl.yaml":    string(asYAML),
		"kubectl.json":    string(asJSON),
		"json.txt":        string(asJSON),
		"joined.yaml":     "---\n# Source: all.json\n\n" + string(asJSON),
		"powershell.yaml": strings.ReplaceAll(string(asYAML), "\n", "\r\n"),
		"indented.yaml":   "# all\n---\nkind: List\napiVersion: v1\nitems: # pods\n\n# first\n  " + strings.ReplaceAll(sequence, "\n", "\n  "),
	} {
		file := filepath.Join(t.TempDir(), name)
		write(t, file, text)
		found, err := Check([]string{file}, nil, nil)
		must(t, err)
		before, _, _ := strings.Cut(text, "paymnts")
		want := fmt.Sprintf("%s:%d: Pod shop/p%d: ", file, 1+strings.Count(before, "\n"), count-1)
		if found.Objects != count+1 || len(found.Problems) != 1 || !strings.HasPrefix(found.Problems[0].String(), want) {
			t.Errorf("%s: %d objects, %.500v, want %s", name, found.Objects, found.Problems, want)
		}
	}
	broken := strings.Replace(string(asYAML), "name: p7\n", "name: [p7\n", 1)
	if c := parse("a.yaml", []byte(broken), objects.NewIntern()); len(c.objects) != count || len(c.problems) != 1 || len(c.refused) != 1 {
		t.Errorf("one broken item: %d objects, %.500v", len(c.objects), c.problems)
	}
}
