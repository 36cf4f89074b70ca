package priority

import (
	"testing"
	"testing/fstest"
	"time"
)

func TestTheCauseOfAPause(t *testing.T) {
	const ms = time.Millisecond
	type waits = map[int]time.Duration
	before := Counters{7, 900 * ms, waits{1: 900 * ms, 2: 0, 3: 900 * ms}}
	for want, after := range map[string]Counters{
		"not in the kernel's counters":      {7, 910 * ms, waits{1: 930 * ms, 2: 30 * ms}},
		"page faults":                       {8, 900 * ms, nil},
		"waiting for a CPU":                 {7, 900 * ms, waits{1: 900 * ms, 2: 80 * ms}},
		"throttling":                        {7, 980 * ms, waits{2: 80 * ms}},
		"page faults and waiting for a CPU": {9, 0, waits{4: 80 * ms}},
	} {
		if got := after.Since(before).Cause(100 * ms); got != want {
			t.Errorf("%+v: %s, want %s", after, got, want)
		}
	}
}

func TestThrottledTimeInBothCgroupVersions(t *testing.T) {
	for _, c := range []struct{ cgroup, file, stat string }{
		{"0::/pod/gateway", "pod/cpu.stat", "usage_usec 9\nnr_throttled 4\nthrottled_usec 3000\n"},
		{"2:cpu,cpuacct:/gateway\n0::/", "cpu/gateway/cpu.stat", "nr_throttled 4\nthrottled_time 3000000\n"},
	} {
		if got := throttledTime(fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.cgroup)}, "sys/fs/cgroup/" + c.file: {Data: []byte(c.stat)}}); got != 3*time.Millisecond {
			t.Errorf("%s: %v, want 3ms", c.file, got)
		}
	}
}
