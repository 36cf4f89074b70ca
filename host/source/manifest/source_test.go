package manifest

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/cluster"
)

var patient = await.Limit

func podYAML(name, addr string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {namespace: shop, name: %s, annotations: {sallyport.dev/egress-routes: payments}}
spec: {nodeName: n1}
status: {phase: Running, podIPs: [{ip: %s}]}
`, name, addr)
}

const routeYAML = `apiVersion: sallyport.dev/v1alpha1
kind: EgressRoute
metadata:
  name: payments
spec:
  vip: 192.0.2.10
  namespaceSelector: {}
  destinations:
  - cidr: 203.0.113.0/24
`

// running is a source at work on a folder.
type running struct {
	t    *testing.T
	dir  string
	seen chan cluster.Snapshot
	last cluster.Snapshot
}

func write(t testing.TB, file, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func start(t *testing.T, dir string, change ...func(*Source)) *running {
	t.Helper()
	before := goleak.IgnoreCurrent()
	r := &running{t: t, dir: dir, seen: make(chan cluster.Snapshot, 1000)}
	s := New(dir, slog.New(slog.NewTextHandler(io.Discard, nil)))
	s.pollEvery = 5 * time.Millisecond
	for _, c := range change {
		c(s)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, func(s cluster.Snapshot) { r.seen <- s }) }()
	t.Cleanup(func() {
		cancel()
		if err := await.From(t, ended); err != nil {
			t.Errorf("Run ended with %v", err)
		}
		goleak.VerifyNone(t, before)
	})
	return r
}

// stepped returns a source that polls only when the test says so: nothing else happens between two polls.
func stepped(t *testing.T, dir string) (s *Source, poll func(what string, holds func(cluster.Snapshot) bool)) {
	s = New(dir, slog.New(slog.DiscardHandler))
	s.pollEvery = time.Hour // no file is older
	s.poll(time.Now())
	return s, func(what string, holds func(cluster.Snapshot) bool) {
		t.Helper()
		s.poll(time.Now())
		if v := s.view(); !holds(v) {
			t.Fatalf("%s: pods %q, problems %v", what, podNames(v), v.Problems)
		}
	}
}

// fill a folder with the files of some pods.
func fill(t *testing.T, dir string, pods int) {
	t.Helper()
	for i := range pods {
		write(t, filepath.Join(dir, fmt.Sprintf("p%d.yaml", i)), podYAML(fmt.Sprintf("p%d", i), "10.244.1.10"))
	}
}

func (r *running) path(name string) string { return filepath.Join(r.dir, name) }
func (r *running) write(name, text string) { write(r.t, r.path(name), text) }
func (r *running) must(err error)          { r.t.Helper(); must(r.t, err) }
func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// until waits for a view that the condition holds of. Never is checked on every
// view on the way.
func (r *running) until(what string, holds func(cluster.Snapshot) bool, never ...func(cluster.Snapshot) bool) cluster.Snapshot {
	r.t.Helper()
	deadline := time.After(patient)
	for {
		select {
		case r.last = <-r.seen:
			for _, bad := range never {
				if bad(r.last) {
					r.t.Fatalf("on the way to %s: pods %q, problems %v", what, podNames(r.last), r.last.Problems)
				}
			}
			if holds(r.last) {
				return r.last
			}
		case <-deadline:
			r.t.Fatalf("%s: not seen; last: pods %q, problems %v", what, podNames(r.last), r.last.Problems)
		}
	}
}

func podNames(s cluster.Snapshot) []string {
	var names []string
	for _, p := range s.Pods {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

// pods holds when exactly these pods are there.
func pods(names ...string) func(cluster.Snapshot) bool {
	return func(s cluster.Snapshot) bool { return slices.Equal(podNames(s), slices.Sorted(slices.Values(names))) }
}

func without(name string) func(cluster.Snapshot) bool {
	return func(s cluster.Snapshot) bool { return !slices.Contains(podNames(s), name) }
}

func problem(part string) func(cluster.Snapshot) bool {
	return func(s cluster.Snapshot) bool {
		return slices.ContainsFunc(s.Problems, func(p cluster.Problem) bool { return strings.Contains(p.String(), part) })
	}
}

func sound(s cluster.Snapshot) bool { return len(s.Problems) == 0 }

func both(a, b func(cluster.Snapshot) bool) func(cluster.Snapshot) bool {
	return func(s cluster.Snapshot) bool { return a(s) && b(s) }
}

func TestSourceFollowsFiles(t *testing.T) {
	r := start(t, t.TempDir())
	r.until("the empty folder", pods())
	r.write("a.yaml", podYAML("a", "10.244.1.10"))
	r.until("a new file", pods("a"))
	r.write("a.yaml", podYAML("a", "10.244.1.11"))
	r.until("a changed file", func(s cluster.Snapshot) bool { return s.Pods[0].Addrs[0].String() == "10.244.1.11" })
	r.write("deep/er/b.yml", podYAML("b", "10.244.1.12"))
	r.until("a file in new sub-folders", pods("a", "b"))
	r.write("deep/er/c.json", `{"apiVersion":"v1","kind":"Pod","metadata":{"namespace":"shop","name":"c"}}{"apiVersion":"v1","kind":"Pod","metadata":{"name":"c2"}}`)
	r.until("two objects in JSON", pods("a", "b", "c", "c2"))
	r.must(os.Rename(r.path("a.yaml"), r.path("z.yaml")))
	r.write("marker.yaml", podYAML("marker", "10.244.1.99"))
	r.until("a renamed file", both(pods("a", "b", "c", "c2", "marker"), sound), without("a"))
	r.must(os.Rename(r.path("deep/er"), r.path("moved")))
	r.write("moved/d.yaml", podYAML("d", "10.244.1.13"))
	r.until("a moved folder", both(pods("a", "b", "c", "c2", "d", "marker"), sound))
	r.must(os.RemoveAll(r.path("moved")))
	r.until("a removed folder", pods("a", "marker"))
	r.must(os.Remove(r.path("z.yaml")))
	r.until("a removed file", pods("marker"))
	r.write("notes.txt", "not a manifest")
	r.write(".hidden.yaml", podYAML("hidden", "10.244.1.14"))
	r.write(".git/x.yaml", podYAML("hidden", "10.244.1.14"))
	r.write("e.yaml", podYAML("e", "10.244.1.15"))
	r.until("the files that count", both(pods("e", "marker"), sound))
}

func TestSourceDeliversFirstAfterOneWholePass(t *testing.T) {
	dir := t.TempDir()
	for i := range 300 {
		write(t, filepath.Join(dir, fmt.Sprint(i%7), fmt.Sprintf("%d.yaml", i)), podYAML(fmt.Sprintf("p%d", i), "10.244.1.10"))
	}
	r := start(t, dir)
	if first := r.until("the first view", func(cluster.Snapshot) bool { return true }); len(first.Pods) != 300 {
		t.Errorf("the first view has %d of 300 pods", len(first.Pods))
	}
}

func TestSourceKeepsWhatABrokenFileSaid(t *testing.T) {
	two := podYAML("a", "10.244.1.10") + "---\n" + podYAML("b", "10.244.1.11")
	for _, c := range []struct {
		name, text string
		pods       []string
		problem    string
	}{
		{"truncated to nothing", "", []string{"a", "b"}, "f.yaml: the file is empty, and may be in the middle of a write"},
		{"no YAML", two + "---\nkind: [\n", []string{"a", "b"}, "f.yaml:13: not YAML"},
		{"one pod broken, the other changed", podYAML("b", "10.244.1.12") + "---\n" + strings.Replace(podYAML("a", "x"), "{ip: x}", "{ip: 10.244.1.300}", 1),
			[]string{"a", "b"}, `f.yaml:11: Pod shop/a: status.podIPs[0].ip: Invalid value: "10.244.1.300": not an IP address`},
		{"one pod broken, the other gone", strings.Replace(podYAML("a", "x"), "{ip: x}", "{ip: one}", 1), []string{"a"}, "Pod shop/a: status.podIPs[0].ip"},
		{"kind misspelt", strings.Replace(two, "kind: Pod", "kind: Pood", 1), []string{"a", "b"}, "f.yaml:2: Pood shop/a: kind: Pood is not supported here"},
		{"a list of nothing", "[]", []string{"a", "b"}, "not an API object"},
		{"unknown field of a pod", strings.Replace(two, "nodeName: n1", "nodeName: n1, nodName: n2", 1), []string{"a", "b"},
			`f.yaml:4: Pod shop/a: spec.nodName: unknown field "spec.nodName": write nodeName, or remove it`},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			write(t, filepath.Join(dir, "f.yaml"), two)
			write(t, filepath.Join(dir, "other.yaml"), podYAML("other", "10.244.1.20"))
			r := start(t, dir)
			r.until("the start", pods("a", "b", "other"))
			r.write("f.yaml", c.text)
			all := append(slices.Clone(c.pods), "other")
			r.until("the problem", both(pods(all...), problem(c.problem)))
			r.write("other.yaml", podYAML("another", "10.244.1.21"))
			r.until("other files are followed", both(pods(append(slices.Clone(c.pods), "another")...), problem(c.problem)))
			r.write("f.yaml", podYAML("c", "10.244.1.13"))
			r.until("the file is sound again", both(pods("another", "c"), sound))
		})
	}
}

func TestSourceRefusesARouteWithUnknownFields(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "r.yaml"), routeYAML)
	r := start(t, dir)
	r.until("the route", func(s cluster.Snapshot) bool { return len(s.Routes) == 1 })
	r.write("r.yaml", strings.Replace(routeYAML, "203.0.113.0/24\n", "203.0.0.0/16\n    port: [{port: 443}]\n", 1))
	if s := r.until("the unknown field", problem("unknown field")); s.Routes[0].Destinations[0].CIDR.Bits() != 24 {
		t.Errorf("the route takes %v, more than its author meant", s.Routes[0].Destinations)
	}
	r.write("r.yaml", strings.Replace(routeYAML, "203.0.113.0/24\n", "203.0.113.0/16\n    port: [{port: 443}]\n", 1))
	s := r.until("the problem", both(problem("has host bits set"), problem(`r.yaml:10: EgressRoute payments: spec.destinations[0].port: unknown field`)))
	if !problem("r.yaml:9: EgressRoute payments: spec.destinations[0].cidr: Invalid value: \"203.0.113.0/16\": has host bits set: write 203.0.0.0/16")(s) {
		t.Errorf("problems %v", s.Problems)
	}
	if got := s.Routes[0].Destinations[0].CIDR.String(); got != "203.0.113.0/24" {
		t.Errorf("the route takes %s, want what it took before", got)
	}
}

func TestSourceWaitsForTheWriter(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f.yaml")
	write(t, file, podYAML("a", "10.244.1.10")+"---\n"+podYAML("b", "10.244.1.11"))
	r := start(t, dir)
	r.until("the start", pods("a", "b"))
	f, err := os.Create(file)
	must(t, err)
	_, err = f.WriteString(podYAML("a", "10.244.1.10")) // sound YAML, but b is still to come
	must(t, err)
	// Each of these is a later change than the half file, and read before it.
	for i := range 5 {
		r.write("marker.yaml", podYAML(fmt.Sprintf("marker%d", i), "10.244.1.99"))
		r.until("another file", pods("a", "b", fmt.Sprintf("marker%d", i)), without("b"))
	}
	_, err = f.WriteString("---\n" + podYAML("b", "10.244.1.11") + "---\n" + podYAML("c", "10.244.1.12"))
	must(t, err)
	must(t, f.Close())
	r.until("the whole file", pods("a", "b", "c", "marker4"), without("b"))
}

// Nothing may come between the changes of one file, wherever a poll falls between them.
func TestSourceKeepsAFileThatAnEditorReplaces(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f.yaml")
	write(t, file, podYAML("a", "10.244.1.10"))
	_, poll := stepped(t, dir)
	poll("the start", pods("a"))
	before := "a"
	for i := range 5 { // as vim saves: move away, write anew, remove the old one
		was := pods("a", before)
		if i == 0 {
			was = pods("a")
		}
		must(t, os.Rename(file, file+"~"))
		poll("moved away", was)
		before = fmt.Sprintf("v%d", i)
		write(t, file, podYAML("a", "10.244.1.10")+"---\n"+podYAML(before, "10.244.1.11"))
		poll("written anew", was)
		must(t, os.Remove(file+"~"))
		poll("the new version", pods("a", before))
	}
	write(t, filepath.Join(dir, "tmp"), podYAML("a", "10.244.1.10"))
	must(t, os.Rename(filepath.Join(dir, "tmp"), file))
	poll("replaced", pods("a", before))
	poll("an atomic replacement", pods("a"))
}

func TestSourceKeepsEverythingWhenTheFolderVanishes(t *testing.T) {
	for _, c := range []struct {
		name   string
		vanish func(dir string) error
	}{
		{"moved away", func(dir string) error { return os.Rename(dir, dir+".away") }},
		{"removed", os.RemoveAll},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "objects")
			fill(t, dir, 20)
			write(t, filepath.Join(dir, "deeper", "one.yaml"), podYAML("deep", "10.244.1.10"))
			all := func(s cluster.Snapshot) bool { return len(s.Pods) == 21 }
			_, poll := stepped(t, dir)
			poll("the start", all)
			for i := range 5 { // in the middle of its removal
				must(t, os.Remove(filepath.Join(dir, fmt.Sprintf("p%d.yaml", i+1))))
				poll("some files are gone", all)
			}
			must(t, c.vanish(dir))
			poll("the problem", both(all, problem("restore it; its last valid content (21 files) stays in effect")))
			poll("it stays away", both(all, func(s cluster.Snapshot) bool { return s.Problems[0].Harm == cluster.StaleView.OfAll() }))
			fill(t, dir+".new", 19)
			must(t, os.Rename(dir+".new", dir))
			poll("the folder is back", all)
			poll("it is the same as before", both(all, sound))
			poll("what is new in it", func(s cluster.Snapshot) bool { return len(s.Pods) == 19 })
			write(t, filepath.Join(dir, "new.yaml"), podYAML("new", "10.244.1.11"))
			poll("a new file", sound)
			poll("it is followed again", func(s cluster.Snapshot) bool { return len(s.Pods) == 20 })
		})
	}
}

// Nothing is taken as deleted while deletions go on, and everything once they paused, or went on for
// too long.
func TestSourceWaitsForTheLastDeletion(t *testing.T) {
	dir := t.TempDir()
	fill(t, dir, 2*fullScanEvery)
	left := func(n int) func(cluster.Snapshot) bool {
		return func(s cluster.Snapshot) bool { return len(s.Pods) == n }
	}
	_, poll := stepped(t, dir)
	poll("the start", left(2*fullScanEvery))
	gone := 0
	remove := func() {
		t.Helper()
		must(t, os.Remove(filepath.Join(dir, fmt.Sprintf("p%d.yaml", gone))))
		gone++
	}
	remove()
	poll("one is gone", left(2*fullScanEvery))
	poll("no other is", left(2*fullScanEvery-1))
	for range fullScanEvery {
		remove()
		poll("on and on", left(2*fullScanEvery-1))
	}
	remove()
	poll("for too long", left(2*fullScanEvery-gone))
}

func TestSourceWaitsUntilNobodyFillsTheFolder(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "objects")
	file := func(name string) string { return filepath.Join(dir, name+".yaml") }
	write(t, file("a"), podYAML("a", "10.244.1.10"))
	write(t, file("b"), podYAML("b", "10.244.1.11"))
	_, poll := stepped(t, dir)
	poll("the start", pods("a", "b"))
	must(t, os.RemoveAll(dir))
	away := both(pods("a", "b"), problem("restore it"))
	poll("no folder", away)
	must(t, os.Mkdir(dir, 0o755))
	poll("an empty folder", away)
	poll("a folder that stays empty", away)
	write(t, file("a"), podYAML("a", "10.244.1.10"))
	poll("the first file", away)
	write(t, file("b"), podYAML("b", "10.244.1.11"))
	poll("the second file", away)
	poll("the same as before", both(pods("a", "b"), sound))
}

func TestSourceWaitsForTheFolder(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "objects")
	r := start(t, dir)
	write(t, filepath.Join(t.TempDir(), "x"), "")
	must(t, os.Mkdir(dir, 0o755))
	r.write("a.yaml", podYAML("a", "10.244.1.10"))
	r.until("the folder that was made later", both(pods("a"), sound))
}

func TestSourceTellsDuplicates(t *testing.T) {
	dir := t.TempDir()
	r := start(t, dir)
	node := "apiVersion: v1\nkind: Node\nmetadata: {name: n1}\nstatus: {addresses: [{type: ExternalIP, address: 198.51.100.1}, {type: InternalIP, address: 192.0.2.%d}]}\n"
	r.write("b.yaml", fmt.Sprintf(node, 2))
	r.write("a.yaml", fmt.Sprintf(node, 1))
	s := r.until("the problem", problem("b.yaml:1: Node n1: is also in "+filepath.Join(dir, "a.yaml:1")+", which is used"))
	if len(s.Nodes) != 1 || s.Nodes[0].Addrs[0].String() != "192.0.2.1" {
		t.Errorf("nodes %v, want the one of the first path, its InternalIP first", s.Nodes)
	}
	r.must(os.Remove(r.path("a.yaml")))
	if s := r.until("the other one alone", sound); len(s.Nodes) != 1 || s.Nodes[0].Addrs[0].String() != "192.0.2.2" {
		t.Errorf("nodes %v", s.Nodes)
	}
}

func TestSourceFollowsAMountedConfigMap(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "..1/a.yaml"), podYAML("a", "10.244.1.10"))
	must(t, os.Symlink("..1", filepath.Join(dir, "..data")))
	must(t, os.Symlink("..data/a.yaml", filepath.Join(dir, "a.yaml")))
	r := start(t, dir)
	r.until("the first version", pods("a"))
	write(t, filepath.Join(dir, "..2/a.yaml"), podYAML("b", "10.244.1.11"))
	must(t, os.Symlink("..2", filepath.Join(dir, "..tmp")))
	must(t, os.Rename(filepath.Join(dir, "..tmp"), filepath.Join(dir, "..data")))
	r.until("the second version", pods("b"))
}

func TestSourceSeesWhatChangesBehindLinks(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "sub/a.yaml"), podYAML("a", "10.244.1.10"))
	outside := filepath.Join(t.TempDir(), "a.yaml")
	write(t, outside, podYAML("linked", "10.244.1.11"))
	must(t, os.Symlink(outside, filepath.Join(dir, "link.yaml")))
	r := start(t, dir)
	r.until("the start", pods("a", "linked"))
	write(t, outside, podYAML("other", "10.244.1.11"))
	r.until("the change behind the link", pods("a", "other"))
	must(t, os.Remove(outside))
	r.until("the dead link", both(pods("a", "other"), problem("link.yaml: no such file or directory: correct that, or delete it")))
	must(t, os.Remove(filepath.Join(dir, "link.yaml")))
	r.until("the deleted link", both(pods("a"), sound))
}

func TestSourceReadsAFileThatIsNeverClosed(t *testing.T) {
	dir := t.TempDir()
	r := start(t, dir, func(s *Source) { s.writerTimeout = 100 * time.Millisecond })
	r.until("the start", pods())
	f, err := os.Create(r.path("a.yaml"))
	must(t, err)
	defer f.Close()
	_, err = f.WriteString(podYAML("a", "10.244.1.10"))
	must(t, err)
	r.until("the file", pods("a"))
}

// If somebody writes at every poll, no two polls find the same.
func TestSourceReadsAFileThatIsWrittenAllTheTime(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "a.yaml")
	write(t, file, podYAML("p0", "10.244.1.10"))
	s, _ := stepped(t, dir)
	for i := 1; len(s.view().Pods) == 0; i++ {
		if i > fullScanEvery {
			t.Fatalf("not read after %d looks", i)
		}
		write(t, file, podYAML(fmt.Sprintf("p%d", i), "10.244.1.10")+strings.Repeat("#", i))
		s.poll(time.Now())
	}
}

func TestSourceReadsAtOnceWhatHasLongBeenTheSame(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "a.yaml"), podYAML("a", "10.244.1.10"))
	s := New(dir, slog.New(slog.DiscardHandler))
	s.pollEvery = time.Nanosecond // every file is older
	s.poll(time.Now().Add(time.Second))
	if v := s.view(); !s.ready || !pods("a")(v) {
		t.Errorf("after one look: pods %q, passed %t", podNames(v), s.ready)
	}
}
