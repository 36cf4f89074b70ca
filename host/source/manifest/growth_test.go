package manifest

import (
	"fmt"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/processor"
	"github.com/sallyport/sallyport/host/source/objects"
)

// What takes more time than its size asks for stops a gateway some day. Ten times as much, of whatever
// there is more, is to take ten times the processor's time or little more.
func TestTimeGrowsAsTheInputDoes(t *testing.T) {
	pod := func(i int, more, names string) string {
		return fmt.Sprintf("{apiVersion: v1, kind: Pod, %smetadata: {name: p%d, namespace: shop, annotations: {sallyport.dev/egress-routes: %q}}, spec: {nodeName: n1}, status: {podIP: 10.%d.%d.%d}}",
			more, i, names, i>>16&255, i>>8&255, i&255)
	}
	plain := func(i int) string { return pod(i, "", fmt.Sprintf("r%d", i)) }
	route := func(i int, cidr string) string {
		return fmt.Sprintf("{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: r%d}, spec: {vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: %s}]}}", i, cidr)
	}
	list := func(item func(i int) string) func(n int) string {
		return func(n int) string { return "apiVersion: v1\nkind: List\nitems:\n" + repeated("- ", n, item) }
	}
	documents := func(one func(i int) string) func(n int) string {
		return func(n int) string { return repeated("---\n", n, one) }
	}
	for name, text := range map[string]func(n int) string{
		"pods": list(plain),
		"names": list(func(i int) string {
			return pod(i, "", repeated(",", 10, func(name int) string { return fmt.Sprintf("r%d-%d", i, name) }))
		}),
		"pods with a field that is not known": list(func(i int) string { return pod(i, "newer: 1, ", "") }),
		"documents that are no YAML":          documents(func(int) string { return "kind: Pod: {" }),
		"one document that is no YAML":        func(n int) string { return list(plain)(n) + "  a: {\n" },
		"aliases": func(n int) string {
			return "kind: List\napiVersion: v1\nmetadata: {a: &a x}\nitems:\n" + repeated("- ", n, func(i int) string { return strings.Replace(plain(i), "n1", "*a", 1) })
		},
		"routes apart":             documents(func(i int) string { return route(i, fmt.Sprintf("100.%d.%d.0/24", i>>8, i&255)) }),
		"routes for the same":      documents(func(i int) string { return route(i, "203.0.113.0/24") }),
		"routes within each other": documents(func(i int) string { return route(i, fmt.Sprintf("100.0.0.0/%d", 8+i%24)) }),
	} {
		t.Run(name, func(t *testing.T) {
			grows(t, func(n int) func() {
				file := filepath.Join(t.TempDir(), "all.yaml")
				write(t, file, text(n))
				return func() {
					_, err := Check([]string{file}, nil, nil)
					must(t, err)
				}
			})
		})
	}
	t.Run("files", func(t *testing.T) {
		grows(t, func(n int) func() {
			dir := t.TempDir()
			for i := range n {
				write(t, filepath.Join(dir, fmt.Sprintf("%d.yaml", i)), plain(i))
			}
			return func() {
				_, err := Check([]string{dir}, nil, nil)
				must(t, err)
			}
		})
	})
	t.Run("objects that are kept while one is refused", func(t *testing.T) {
		grows(t, func(n int) func() {
			sound := documents(plain)(n)
			before := parse("a.yaml", []byte(sound), objects.NewIntern())
			now := parse("a.yaml", []byte(strings.ReplaceAll(sound, "kind: Pod", "kind: Pods")), objects.NewIntern())
			return func() {
				s := newStore()
				s.put("a.yaml", before)
				s.put("a.yaml", now)
				if len(s.files["a.yaml"].objects) != n {
					t.Errorf("%d of %d objects are kept", len(s.files["a.yaml"].objects), n)
				}
			}
		})
	})
}

func repeated(before string, n int, one func(i int) string) string {
	var b strings.Builder
	for i := range n {
		b.WriteString(before + one(i))
		if before != "," {
			b.WriteString("\n")
		}
	}
	return b.String()
}

// grows compares work on ten times as much with ten times the work: but for growth that is the same.
func grows(t *testing.T, prepare func(n int) func()) {
	t.Helper()
	const size, most = 100, 15
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // it would be at work at any time
	// Ten runs on one small input would stay in the processor's cache, which the large input does not fit.
	var small []func()
	for range 10 {
		small = append(small, prepare(size))
	}
	tenSmall := func() {
		for _, run := range small {
			run()
		}
	}
	ten := prepare(10 * size)
	ten() // has the memory at hand
	for try := 1; ; try++ {
		growth := 10 * spent(t, ten).Seconds() / spent(t, tenSmall).Seconds()
		t.Logf("ten times as many take %.1f times as long", growth)
		switch {
		case growth < most:
			return
		case try == 6: // what else the machine does is not there each time
			t.Fatalf("more than %d", most)
		}
	}
}

// spent is the processor time that the work takes.
func spent(t *testing.T, work func()) time.Duration {
	t.Helper()
	runtime.GC()
	began := processor.Used(t)
	work()
	return processor.Used(t) - began
}
