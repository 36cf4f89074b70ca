package main

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/manifest"
)

func TestCheckAndTheDaemonsGiveTheSameVerdict(t *testing.T) {
	var sound, flawed []string
	for _, in := range slices.Concat(untidyManifests(t), generatedManifests(t)) {
		switch {
		case strings.Contains(in.expected, "# accepted:"):
			sound = append(sound, in.text)
		case strings.Contains(in.expected, "# problem:") && strings.HasSuffix(in.name, ".yaml"):
			flawed = append(flawed, in.text)
		}
	}
	// All directories are written first, because a source waits for a file that has just changed.
	const seeds = 300
	root := t.TempDir()
	dirs := make([]string, seeds)
	for seed := range dirs {
		dirs[seed] = filepath.Join(root, fmt.Sprint("seed-", seed))
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		text := pick(random, sound)
		if seed < len(flawed) {
			text = flawed[seed]
		} else if random.IntN(4) > 0 {
			text = mutate(t, random, text)
		}
		scatter(t, random, dirs[seed], text)
	}
	accepted := 0
	for _, dir := range dirs {
		out, ok := runCheck(dir)
		problems := problemsOfDaemons(t, dir)
		if ok != (len(problems) == 0) {
			t.Errorf("%s: the daemons report %.2000s\nand check prints:\n%.2000s", filepath.Base(dir), fmt.Sprint(problems), out)
		}
		for _, p := range problems {
			if !slices.ContainsFunc(strings.Split(out, "\n"), func(line string) bool {
				return strings.HasSuffix(line, p.Message) && !strings.HasPrefix(line, "note: ")
			}) {
				t.Errorf("%s: check does not fail for %v, and prints:\n%.2000s", filepath.Base(dir), p, out)
			}
		}
		if ok {
			accepted++
		}
	}
	if accepted < seeds/5 || accepted > seeds*4/5 {
		t.Errorf("check accepts %d of %d directories, so they are too alike to show anything", accepted, seeds)
	}
}

// problemsOfDaemons returns what a gateway that holds every VIP finds in its source directory. Agents find a subset.
func problemsOfDaemons(t *testing.T, dir string) []cluster.Problem {
	ctx, cancel := context.WithTimeout(t.Context(), await.Limit)
	defer cancel()
	var view *cluster.Snapshot
	err := manifest.New(dir, slog.New(slog.DiscardHandler)).Run(ctx, func(s cluster.Snapshot) {
		view = &s
		cancel()
	})
	if err != nil || view == nil {
		t.Fatalf("%s gives no view: %v", dir, err)
	}
	_, problems := cluster.Build(*view, nil)
	return slices.Concat(problems, cluster.MisplacedVIPs(*view, func(netip.Addr, string) bool { return false }), cluster.TooManyWildcards(*view))
}

func pick[T any](random *rand.Rand, all []T) T { return all[random.IntN(len(all))] }

// scatter writes the documents into files and subdirectories, beside a gateway's Node. It gets a few of them wrong.
func scatter(t *testing.T, random *rand.Rand, dir, text string) {
	files := map[string]string{"gateway.yaml": "{apiVersion: v1, kind: Node, metadata: {name: n0}, status: {addresses: [{type: InternalIP, address: 192.0.2.100}]}}\n"}
	for i, document := range strings.Split(text, "---\n") {
		name := pick(random, []string{"a.yaml", "b.yml", "team/a.yaml", "team/more/a.yaml"})
		switch random.IntN(60) {
		case 0:
			files["copy/a.yaml"] += "---\n" + document
		case 1:
			document = strings.Replace(document, "192.0.2.10", "${VIP}", 1)
		case 2:
			document = strings.Replace(document, "apiVersion: v1", "apiVersion: apps/v1", 1)
		case 3:
			document = document[:random.IntN(len(document))] + "\n"
		case 4, 5, 6, 7, 8, 9:
			if converted, err := yaml.YAMLToJSON([]byte(document)); err == nil {
				owner := pick(random, []string{"Jos\u00e9", "${USER}", "Jos\xe9"})
				files[fmt.Sprint(i, ".json")] = strings.Replace(string(converted), `"metadata":{`, `"metadata":{"generateName":"`+owner+`",`, 1)
				continue
			}
		}
		files[name] += "---\n" + document
	}
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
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
