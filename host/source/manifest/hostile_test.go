package manifest

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/source/objects"
)

// odd makes files of a folder that are none: to open or read them would take for ever.
func odd(t *testing.T, dir string) (names map[string]string) {
	t.Helper()
	must(t, unix.Mkfifo(filepath.Join(dir, "pipe.yaml"), 0o600))
	must(t, os.Symlink("/dev/zero", filepath.Join(dir, "device.yaml")))
	must(t, os.WriteFile(filepath.Join(dir, "huge.yaml"), nil, 0o600))
	must(t, os.Truncate(filepath.Join(dir, "huge.yaml"), 1<<40))
	socket, err := net.Listen("unix", filepath.Join(dir, "socket.yaml"))
	must(t, err)
	t.Cleanup(func() { socket.Close() })
	return map[string]string{
		"pipe.yaml": "is a named pipe, not a regular file: correct that, or delete it", "device.yaml": "is a device",
		"huge.yaml": "has more than", "socket.yaml": "is a socket",
	}
}

func TestFilesThatAreNoneAreNamedAndTheRestIsFollowed(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "a.yaml"), podYAML("a", "10.244.1.10"))
	names := odd(t, dir)
	named := func(s cluster.Snapshot) bool {
		for name, says := range names {
			if !problem(name + " " + says)(s) {
				return false
			}
		}
		return len(s.Problems) == len(names)
	}
	r := start(t, dir)
	r.until("the start", both(pods("a"), named))
	r.write("b.yaml", podYAML("b", "10.244.1.11"))
	r.until("another file", both(pods("a", "b"), named))
	for name := range names {
		r.must(os.Remove(r.path(name)))
		delete(names, name)
	}
	r.write("pipe.yaml", podYAML("c", "10.244.1.12"))
	r.until("a file in the pipe's place", both(pods("a", "b", "c"), sound))
}

func TestCheckNamesFilesThatAreNone(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "a.yaml"), routeYAML)
	names := odd(t, dir)
	found, err := Check([]string{dir}, nil, nil)
	must(t, err)
	if len(found.Problems) != len(names) || found.Objects != 1 {
		t.Errorf("%d objects, %v", found.Objects, found.Problems)
	}
	for _, p := range found.Problems {
		if says := names[filepath.Base(p.File)]; says == "" || !strings.Contains(p.String(), says) {
			t.Errorf("%s, want %q", p, says)
		}
	}
}

// A shell's <(COMMAND) is a pipe.
func TestCheckReadsAPipeThatIsNamed(t *testing.T) {
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	go func() {
		fmt.Fprint(w, routeYAML)
		w.Close()
	}()
	found, err := Check([]string{fmt.Sprintf("/dev/fd/%d", r.Fd())}, nil, nil)
	if err != nil || found.Objects != 1 || len(found.Problems) != 0 {
		t.Errorf("%+v, %v", found, err)
	}
}

func TestASourceThatIsStuckSaysSo(t *testing.T) {
	s := New(t.TempDir(), nil)
	s.slowAfter = time.Millisecond
	if problems := s.Problems(); len(problems) != 0 {
		t.Fatal(problems)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- s.Run(ctx, func(cluster.Snapshot) { <-ctx.Done() }) }()
	defer func() {
		cancel()
		must(t, await.From(t, ended))
	}()
	await.Until(t, func() error {
		for _, p := range s.Problems() {
			if strings.Contains(p.Message, "reading the directory has been blocked since") {
				return nil
			}
		}
		return fmt.Errorf("%v", s.Problems())
	})
}

// A few aliases can stand for gigabytes.
func TestWhatAliasesStandForIsBounded(t *testing.T) {
	labels := func(aliases int) string {
		var b strings.Builder
		fmt.Fprintf(&b, "apiVersion: v1\nkind: Namespace\nmetadata:\n  name: a\n  annotations:\n    first: &long %s\n", strings.Repeat("x", 64<<10))
		for i := range aliases {
			fmt.Fprintf(&b, "    a%d: *long\n", i)
		}
		return b.String()
	}
	for aliases, want := range map[int]int{10: 0, 10000: 1} {
		c := parse("a.yaml", []byte(labels(aliases)+"---\n"+strings.Replace(shop, "---\n", "", 1)), objects.NewIntern())
		if len(c.problems) != want || len(c.objects) != 2-want || want > 0 && !strings.Contains(c.problems[0].String(), "its YAML aliases (*NAME) expand to more than") {
			t.Errorf("%d aliases: %d objects, %.300v", aliases, len(c.objects), c.problems)
		}
	}
	// Each stands for the one before it twice.
	nested := "a0: &a0 [x, x]\n"
	for i := range 40 {
		nested += fmt.Sprintf("a%d: &a%d [*a%d, *a%d]\n", i+1, i+1, i, i)
	}
	if c := parse("a.yaml", []byte(nested), objects.NewIntern()); len(c.problems) != 1 || !strings.Contains(c.problems[0].String(), "aliases") {
		t.Errorf("%.300v", c.problems)
	}
}

func TestSomeOfManyProblemsAreNamed(t *testing.T) {
	text := "apiVersion: v1\nkind: List\nitems:\n"
	for i := range 60 {
		text += fmt.Sprintf("- {apiVersion: v1, kind: Pod, newer: 1, metadata: {name: p%d}}\n", i)
	}
	text += "- {apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, newer: 1, metadata: {name: a}}\n"
	c := parse("a.yaml", []byte(text), objects.NewIntern())
	of := map[string]int{}
	for _, p := range c.problems {
		kind := cmp.Or(string(p.Object.Kind), p.Object.Name)
		of[kind]++
		if p.Object == cluster.ObjectOf("Pod default/p9") && p.Line != 13 {
			t.Errorf("its line: %s", p)
		}
		if kind == "a.yaml" && p.String() != "a.yaml: 10 more problems of Pods are not shown: fix the listed ones first" {
			t.Error(p)
		}
	}
	if len(c.objects) != 60 || of["Pod"] != MostProblems || of["EgressRoute"] == 0 || of["a.yaml"] != 1 {
		t.Errorf("%d objects, problems %v", len(c.objects), of)
	}
}
