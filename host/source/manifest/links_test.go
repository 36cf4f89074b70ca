package manifest

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

// link points the link to the target, in one step.
func link(t *testing.T, target, path string) {
	t.Helper()
	next := filepath.Join(filepath.Dir(path), ".next")
	must(t, os.Symlink(target, next))
	must(t, os.Rename(next, path))
}

func unsound(s cluster.Snapshot) bool { return !sound(s) }

// loads checks that reading the folder once gives the same pods as following it.
func loads(t *testing.T, dir string, names ...string) {
	t.Helper()
	if s, err := Load(dir); err != nil || !pods(names...)(s) || !sound(s) {
		t.Errorf("loaded the pods %q, want %q: %v, %v", podNames(s), names, s.Problems, err)
	}
}

func TestSourceFollowsASwitchedLink(t *testing.T) {
	top := t.TempDir()
	current := filepath.Join(top, "current")
	write(t, filepath.Join(top, "1/a.yaml"), podYAML("a", "10.244.1.10"))
	link(t, "1", current)
	r := start(t, current)
	r.until("the first revision", pods("a"))
	loads(t, current, "a")

	write(t, filepath.Join(top, "2/moved/a.yaml"), podYAML("a", "10.244.1.10"))
	write(t, filepath.Join(top, "2/b.yaml"), podYAML("b", "10.244.1.11"))
	link(t, "2", current)
	r.until("the second revision", both(pods("a", "b"), sound), without("a"), problem("cannot be read"))

	must(t, os.Mkdir(filepath.Join(top, "3"), 0o755))
	link(t, "3", current)
	r.until("an empty revision", problem("cannot be read"), without("a"), without("b"))
	link(t, "1", current)
	r.until("the first revision again", both(pods("a"), sound), without("a"))
}

func TestSourceFollowsALinkedSubfolder(t *testing.T) {
	dir, checkout := t.TempDir(), filepath.Join(t.TempDir(), "checkout")
	write(t, filepath.Join(checkout, "deep/a.yaml"), podYAML("a", "10.244.1.10"))
	link(t, checkout, filepath.Join(dir, "team"))
	r := start(t, dir)
	r.until("the start", both(pods("a"), sound))
	loads(t, dir, "a")
	write(t, filepath.Join(checkout, "b.yaml"), podYAML("b", "10.244.1.11"))
	r.until("a new file", pods("a", "b"))

	must(t, os.Rename(checkout, checkout+".away"))
	r.until("the dead link", problem("team: the link cannot be followed"), without("a"), without("b"))
	must(t, os.Remove(filepath.Join(checkout+".away", "b.yaml")))
	must(t, os.Rename(checkout+".away", checkout))
	r.until("the restored target", both(pods("a"), sound), without("a"))
	must(t, os.Remove(filepath.Join(dir, "team")))
	r.until("the deleted link", both(pods(), sound))
}

func TestNoFolderIsReadTwice(t *testing.T) {
	top := t.TempDir()
	path := func(name string) string { return filepath.Join(top, name) }
	write(t, path("cluster/own/a.yaml"), podYAML("a", "10.244.1.10"))
	write(t, path("teams/one/b.yaml"), podYAML("b", "10.244.1.11"))
	write(t, path("teams/above.yaml"), podYAML("above-the-link", "10.244.1.12"))
	write(t, path("above.yaml"), podYAML("above-the-root", "10.244.1.13"))
	for name, target := range map[string]string{
		"cluster/alias": "own", "cluster/same": "own", "cluster/self": ".", "cluster/own/up": "..", "cluster/top": "..",
		"cluster/one": "../teams/one", "cluster/two": "../teams/one", "teams/one/up": "..", "teams/one/back": "../../cluster",
	} {
		link(t, target, path(name))
	}
	r := start(t, path("cluster"))
	r.until("the start", pods("a", "b"), unsound, func(s cluster.Snapshot) bool { return !pods("a", "b")(s) })
	loads(t, path("cluster"), "a", "b")
	must(t, os.Remove(path("cluster/alias")))
	must(t, os.Remove(path("cluster/one")))
	write(t, path("cluster/c.yaml"), podYAML("c", "10.244.1.14"))
	r.until("other paths to the same folders", both(pods("a", "b", "c"), sound), without("a"), without("b"))
}

func TestSourceFollowsAConfigMapWithSubfolders(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "..1/pods/a.yaml"), podYAML("a", "10.244.1.10"))
	link(t, "..1", filepath.Join(dir, "..data"))
	link(t, "..data/pods", filepath.Join(dir, "pods"))
	r := start(t, dir)
	r.until("the first version", pods("a"), unsound)
	loads(t, dir, "a")
	write(t, filepath.Join(dir, "..2/pods/a.yaml"), podYAML("b", "10.244.1.11"))
	link(t, "..2", filepath.Join(dir, "..data"))
	r.until("the second version", pods("b"), unsound)
}

// Build tools leave dead links in a repository.
func TestCheckReportsADeadLinkOnlyInASourceFolder(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "route.yaml"), routeYAML)
	link(t, "nowhere", filepath.Join(dir, "team"))
	link(t, "loop", filepath.Join(dir, "loop"))
	if found, err := Check([]string{dir}, nil, nil); err != nil || len(found.Problems) > 0 {
		t.Errorf("a repository: %v, %v", found.Problems, err)
	}
	write(t, filepath.Join(dir, "node.yaml"), nodeYAML)
	found, err := Check([]string{dir}, nil, nil)
	if err != nil || len(found.Problems) != 2 || !strings.Contains(found.Problems[1].String(), "team: the link cannot be followed") {
		t.Errorf("a source folder: %v, %v", found.Problems, err)
	}
}

// A gateway that starts during the outage of a mount must not seem more current than those that have the mount's last content.
func TestALinkThatWasNeverFollowedMakesTheViewStale(t *testing.T) {
	dir := t.TempDir()
	fill(t, dir, 1)
	must(t, os.Symlink(filepath.Join(t.TempDir(), "gone"), filepath.Join(dir, "pods")))
	_, poll := stepped(t, dir)
	poll("the fault", func(s cluster.Snapshot) bool {
		return len(s.Problems) == 1 && s.Problems[0].Harm == cluster.StaleView.OfAll()
	})
}
