package lab

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A machine has its memory controller in only one cgroup version, so plain files stand in for the kernel's.
func TestMemoryPressureInBothCgroupVersions(t *testing.T) {
	for _, c := range []struct{ sign, usage, limit, rate, starved, relieved string }{
		{"v1", "memory/a/memory.usage_in_bytes", "memory/a/memory.limit_in_bytes", "blkio/a/blkio.throttle.read_bps_device", "8389308, 8:0 20971520", "-1, 8:0 0"},
		{"cgroup.controllers", "a/memory.current", "a/memory.high", "a/io.max", "8389308, 8:0 rbps=20971520", "max, 8:0 rbps=max"},
	} {
		root := t.TempDir()
		check := func(want string, errs ...error) {
			t.Helper()
			limit, _ := os.ReadFile(filepath.Join(root, c.limit))
			rate, _ := os.ReadFile(filepath.Join(root, c.rate))
			if got := string(limit) + ", " + string(rate); got != want || errors.Join(errs...) != nil {
				t.Errorf("%s and %s: %s, want %s: %v", c.limit, c.rate, got, want, errs)
			}
		}
		signErr := setCgroup(root, c.sign, "")
		g, err := makeMemoryGroup(root, "a")
		const stat = "inactive_file 200\nactive_file 100\nunevictable 50\ntotal_active_file 100\n"
		check(c.starved, signErr, err, setCgroup(root, c.usage, "1000\n"), setCgroup(g.memory, "memory.stat", stat), g.squeeze(), g.slowDown("8:0"))
		check(c.relieved, g.relieve("8:0"))
	}
}
