package manifest

import (
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/sallyport/sallyport/host/source/objects"
)

// powerShell returns the text as Windows PowerShell's > saves it.
func powerShell(text string) string {
	saved := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		saved = binary.LittleEndian.AppendUint16(saved, unit)
	}
	return string(saved)
}

func TestCheckFindsTheLineInUTF16(t *testing.T) {
	found, err := Check([]string{Stdin}, strings.NewReader(powerShell(routeYAML+"---\n"+strings.Replace(web, "payments", "paymnts", 1))), nil)
	must(t, err)
	if len(found.Problems) != 1 || !strings.HasPrefix(found.Problems[0].String(), "standard input:20: Deployment shop/web: ") {
		t.Errorf("%v", found.Problems)
	}
}

// What editors put before a text must not hide any of it.
func TestWhatEditorsWrite(t *testing.T) {
	const bom = "\xef\xbb\xbf"
	ns := func(name string) string { return "kind: Namespace\napiVersion: v1\nmetadata: {name: " + name + "}\n" }
	route := func(namespaces, destinations string) string {
		return "kind: EgressRoute\napiVersion: sallyport.dev/v1alpha1\nmetadata: {name: a}\nspec:\n  vip: 192.0.2.10\n  namespaceSelector: " + namespaces + "\n  destinations: " + destinations + "\n"
	}
	for _, c := range []struct {
		name, file, text string
		objects          int
		says             string // "": no problem
	}{
		{"JSON with a byte order mark", "a.json", bom + `{"kind":"Namespace","apiVersion":"v1","metadata":{"name":"a"}}`, 1, ""},
		{"files put together", "a.yaml", bom + "---\n" + ns("a") + bom + "---\n" + ns("b"), 2, ""},
		{"files with marks put together", "a.yaml", bom + ns("a") + "---\n" + bom + "# b\n" + ns("b"), 2, ""},
		{"two flow mappings without a marker", "a.yaml", strings.Repeat("{kind: Namespace, apiVersion: v1, metadata: {name: a}}\n", 2), 0, "more text follows this object"},
		{"an indented object before another", "a.yaml", "  kind: Namespace\n  apiVersion: v1\n  metadata: {name: a}\n" + ns("b"), 0, "more text follows this object"},
		{"an indented object before a comment", "a.yaml", "---\n  kind: Namespace\n  apiVersion: v1\n  metadata: {name: a}\n# end\n", 1, ""},
		{"Windows line ends", "a.yaml", bom + strings.ReplaceAll(ns("a")+"---\n"+ns("b"), "\n", "\r\n"), 2, ""},
		{"Windows PowerShell's YAML", "a.yaml", powerShell(ns("a") + "---\n" + ns("b")), 2, ""},
		{"Windows PowerShell's JSON", "a.json", powerShell(`{"kind":"Namespace","apiVersion":"v1","metadata":{"name":"a"}}`), 1, ""},
		{"a mistake in UTF-16", "a.yaml", powerShell(ns("a") + "---\n" + ns("\u00e9")), 1, "a.yaml:7: Namespace \u00e9: metadata.name"},
		{"Windows-1252 after a byte order mark", "a.yaml", bom + ns("a") + "# caf\xe9\n", 0, "a.yaml:4: this line has a character that is not UTF-8"},
		{"a port with a decimal point", "a.json", `{"kind":"EgressRoute","apiVersion":"sallyport.dev/v1alpha1","metadata":{"name":"a"},"spec":{"destinations":[{"ports":[{"port":443.0}]}]}}`, 0,
			"spec.destinations[0].ports[0].port: is not a whole number"},
		{"broken JSON after white space", "a.json", "\n{bad", 0, "a.json:2: not JSON"},
		{"a list of nothing", "a.yaml", "kind: List\napiVersion: v1\nitem: []\n", 0, "a List without items"},
		{"a list that speaks of items", "a.yaml", "kind: List\napiVersion: v1\nmetadata: {annotations: {items: none}}\n", 0, "a List without items"},
		{"a list of null", "a.yaml", "kind: List\napiVersion: v1\nitems: null\n", 0, ""},
		{"a misspelt field", "a.yaml", "kind: EgressRoute\napiVersion: sallyport.dev/v1alpha1\nmetadata: {name: a}\nspec:\n  destinatons: []\n", 0,
			`a.yaml:5: EgressRoute a: spec.destinatons: unknown field "spec.destinatons": write destinations, or remove it`},
		{"a misspelt field of a list", "a.yaml",
			"kind: EgressRoute\napiVersion: sallyport.dev/v1alpha1\nmetadata: {name: a}\nspec:\n  destinations: [{cdir: 203.0.113.0/24}]\n", 0,
			"write cidr, or remove it"},
		{"a misspelt field of every kind's", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata: {name: a, label: {}}\n", 1, "write labels, or remove it"},
		{"a field like no other", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata: {name: a}\nshoe: 1\n", 1, "correct its name or remove it"},
		{"an address alone", "a.yaml", route("{}", "[203.0.113.0/24]"), 0, "a.yaml:7: EgressRoute a: spec.destinations[0]: is a string where a map is expected: write cidr: 203.0.113.0/24"},
		{"one destination, no list", "a.yaml", route("{}", "203.0.113.0/24"), 0, "spec.destinations: is a string where a list is expected: write - cidr: 203.0.113.0/24"},
		{"a port alone", "a.yaml", route("{}", "[{cidr: 203.0.113.0/24, ports: [8443]}]"), 0, "spec.destinations[0].ports[0]: is a number where a map is expected: write port: 8443"},
		{"a port in quotes", "a.yaml", route("{}", `[{cidr: 203.0.113.0/24, ports: [{port: "8443"}]}]`), 0,
			"spec.destinations[0].ports[0].port: is a string where a number is expected: write 8443 without quotes"},
		{"a selector as one text", "a.yaml", route("team=checkout", "[{cidr: 203.0.113.0/24}]"), 0, "spec.namespaceSelector: is a string where a map is expected: correct it"},
		{"a number as a label", "a.yaml", route("{matchLabels: {team: 1}}", "[{cidr: 203.0.113.0/24}]"), 0,
			"spec.namespaceSelector.matchLabels.team: is a number where a string is expected: write it in quotes"},
		{"Windows-1252", "a.yaml", ns("a") + "---\n" + ns("b") + "# ok\n# caf\xe9\n", 1, "a.yaml:9: this line has a character that is not UTF-8: save it as UTF-8"},
		{"Windows-1252 in JSON", "a.json", "{\"kind\":\"Namespace\",\"apiVersion\":\"v1\",\n\"metadata\":{\"name\":\"a\",\"labels\":{\"a\":\"\xe9\"}}}", 0,
			"a.json:2: this line has a character that is not UTF-8"},
		{"UTF-16 without a mark", "a.yaml", "k\x00i\x00n\x00d\x00", 0, "a.yaml:1: the text has NUL bytes, as in UTF-16 without a byte order mark"},
		{"a tab", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata:\n\tname: a\n", 0, "a.yaml:4: a tab indents this line: write spaces"},
		{"a tab in a later document", "a.yaml", ns("a") + "---\nkind: Namespace\napiVersion: v1\nmetadata:\n  labels:\n\t  a: b\n", 1, "a.yaml:9: a tab indents this line"},
		{"a no-break space that indents", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata:\n\u00a0 name: a\n", 0, "a.yaml:4: metadata.name: a no-break space is in this line"},
		{"a no-break space behind a colon", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata:\n  name: a\n  labels:\u00a0{}\n", 0, "a.yaml:5: a no-break space is in this line"},
		{"a no-break space behind an address", "a.yaml", route("{}", "\n  - cidr: 203.0.113.0/24\u00a0"), 0, "a.yaml:8: EgressRoute a: spec.destinations[0].cidr: a no-break space is in this line"},
		{"line ends of old", "a.yaml", strings.ReplaceAll("# a\n"+ns("a")+"---\n"+ns("b"), "\n", "\r"), 2, ""},
		{"a time in another form", "a.yaml", "kind: Namespace\napiVersion: v1\nmetadata:\n  name: a\n  creationTimestamp: 2026-01-02 03:04:05Z\n", 0,
			"a.yaml:5: Namespace a: metadata.creationTimestamp: parsing time"},
		{"a page's fence", "a.yaml", "```yaml\n" + ns("a") + "```\n", 0, "a.yaml:1: this line is a Markdown code fence"},
		{"a no-break space in a comment", "a.yaml", "# a\u00a0b\n" + ns("a"), 1, ""},
		{"an empty list", "a.yaml", "kind: List\napiVersion: v1\nitems: []\n", 0, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := parse(c.file, []byte(c.text), objects.NewIntern())
			var said []string
			for _, p := range got.problems {
				said = append(said, p.String())
			}
			all := strings.Join(said, "\n")
			if len(got.objects) != c.objects || (c.says == "") != (all == "") || !strings.Contains(all, c.says) {
				t.Errorf("%d objects, said %q", len(got.objects), all)
			}
		})
	}
}

// YAML's own words name the line where the surrounding mapping begins, or the one below.
func TestMistakesAreNamedWithTheirLine(t *testing.T) {
	const head = "apiVersion: v1\nkind: Namespace\n---\napiVersion: v1\nkind: Namespace\nmetadata:\n"
	for text, want := range map[string]string{
		"  name: a\n  labels\n  annotations: {}\n":       "8: not YAML (could not find expected ':')",
		"    name: a\n    labels: {}\n  uid: a\n":        "9: not YAML (did not find expected key)",
		"  name: \"a\n  labels: {}\n  annotations: {}\n": "7: not YAML (found unexpected end of stream)",
		"  name: a\n  labels: {a: b\n  uid: a\n":         "8: not YAML (did not find expected ',' or '}')",
		"  uid: a\n  name: *a\n":                         "8: not YAML (unknown anchor 'a' referenced)",
		"  name: a\n  uid: a\n  name: b\n":               "9: not YAML (key \"name\" already set in map)",
	} {
		c := parse("a.yaml", []byte(head+text), objects.NewIntern())
		if p := c.problems[len(c.problems)-1].String(); !strings.HasPrefix(p, "a.yaml:"+want) {
			t.Errorf("%q: %s, want %s", text, p, want)
		}
	}
}
