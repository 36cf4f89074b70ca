package manifest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

// People fill the folder by cp and scp, which write over the files that are there: no view
// has half of one, or lacks what both versions have.
func TestSourceTakesWhatIsCopiedIntoTheFolder(t *testing.T) {
	for name, copied := range map[string]func(t *testing.T, from, to string){
		"cp": func(t *testing.T, from, to string) {
			if out, err := exec.Command("cp", "-r", from+"/.", to).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		},
		// As OpenSSH's scp -O: over the old text, which is cut off at the end.
		"scp": func(t *testing.T, from, to string) {
			files, _, err := list(from)
			must(t, err)
			for _, file := range files {
				text, err := os.ReadFile(file)
				must(t, err)
				f, err := os.OpenFile(filepath.Join(to, filepath.Base(file)), os.O_WRONLY|os.O_CREATE, 0o644)
				must(t, err)
				for part := range strings.SplitAfterSeq(string(text), "\n") {
					_, err = f.WriteString(part)
					must(t, err)
				}
				must(t, f.Truncate(int64(len(text))))
				must(t, f.Close())
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			from, to := t.TempDir(), t.TempDir()
			version := func(n int) []string {
				names := []string{"a"}
				text := podYAML("a", "10.244.1.10")
				for i := range n % 3 * 20 { // now longer, now shorter
					names = append(names, fmt.Sprintf("v%d-%d", n, i))
					text += "---\n" + podYAML(names[len(names)-1], fmt.Sprintf("10.244.2.%d", i+1))
				}
				write(t, filepath.Join(from, "pods.yaml"), text)
				write(t, filepath.Join(from, "b.yaml"), podYAML(fmt.Sprintf("b%d", n), "10.244.1.11"))
				return append(names, fmt.Sprintf("b%d", n))
			}
			want := version(0)
			copied(t, from, to)
			r := start(t, to)
			broken := func(s cluster.Snapshot) bool { return !sound(s) }
			r.until("the start", pods(want...), without("a"))
			for n := 1; n <= 12; n++ {
				want = version(n)
				copied(t, from, to)
				r.until("the copy", pods(want...), without("a"), broken)
			}
		})
	}
}
