package check

import (
	"os"
	"path/filepath"
	"testing"
)

func TestProcessorsAreThoseOfTheOwnCgroup(t *testing.T) {
	for limit, want := range map[string]float64{"20000 100000\n": 0.2, "150000 100000\n": 1.5, "max 100000\n": 0, "": 0} {
		dir := t.TempDir()
		for file, text := range map[string]string{"proc/self/cgroup": "1:cpu:/old\n0::/pods/ours\n", "cgroup/pods/ours/cpu.max": limit} {
			if err := os.MkdirAll(filepath.Dir(filepath.Join(dir, file)), 0o755); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		if got := cpuLimit(filepath.Join(dir, "proc"), filepath.Join(dir, "cgroup")); got != want {
			t.Errorf("%q: %v, want %v", limit, got, want)
		}
		if got := cpuLimit(filepath.Join(dir, "none"), dir); got != 0 {
			t.Errorf("without /proc: %v", got)
		}
	}
}
