package check

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// cpuLimit returns the CPU limit of this program's cgroup v2, in CPUs. proc and mount are the mount points of procfs and of the
// cgroup file system. cpuLimit returns 0 if there is no limit or it cannot be read.
func cpuLimit(proc, mount string) float64 {
	text, err := os.ReadFile(filepath.Join(proc, "self/cgroup"))
	if err != nil {
		return 0
	}
	for line := range strings.Lines(string(text)) {
		own, unified := strings.CutPrefix(strings.TrimSpace(line), "0::")
		if !unified {
			continue
		}
		var quota, period float64 // microseconds; the quota may be the word max
		limit, err := os.ReadFile(filepath.Join(mount, own, "cpu.max"))
		if n, _ := fmt.Sscan(string(limit), &quota, &period); err == nil && n == 2 && period > 0 {
			return quota / period
		}
	}
	return 0
}
