package priority

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"golang.org/x/sys/unix"
)

// lockChild locks the program under the RLIMIT_MEMLOCK of PRIORITY_MEMLOCK, and then allocates more than that.
func lockChild() string {
	limit, _ := strconv.ParseUint(os.Getenv("PRIORITY_MEMLOCK"), 10, 64)
	if err := unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: limit, Max: limit}); err != nil {
		return err.Error()
	}
	bytes, err := LockProgram()
	garbage = make([]byte, 256<<20)
	smaps, _ := os.ReadFile("/proc/self/smaps")
	var resident uint64
	for _, m := range regexp.MustCompile(`(?s)\nRss: +(\d+) kB.*?VmFlags:([^\n]*)`).FindAllStringSubmatch(string(smaps), -1) {
		if kB, _ := strconv.ParseUint(m[1], 10, 64); strings.Contains(m[2], " lo") {
			resident += kB << 10
		}
	}
	return fmt.Sprintf("%d reported, %d locked and resident, %v", bytes, resident, err)
}

func TestTheProgramIsLockedWhollyOrNotAtAll(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for CAP_IPC_LOCK")
	}
	mappings, err := programMappings(os.DirFS("/"))
	if err != nil || len(mappings) < 3 {
		t.Fatalf("want code, constants and data: %v, %v", mappings, err)
	}
	var size uint64
	for _, m := range mappings {
		size += uint64(m.end - m.start)
	}
	locked := fmt.Sprintf("%d reported, %[1]d locked and resident, <nil>", size)
	const refused = "0 reported, 0 locked and resident, CAP_IPC_LOCK missing"
	nobody := &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	for name, c := range map[string]struct {
		user  *syscall.SysProcAttr
		limit uint64
		want  string
	}{
		"the capability":            {nil, 0, locked},
		"a limit of zero":           {nobody, 0, refused},
		"a limit that nearly fits":  {nobody, size - 1, refused},
		"a limit that exactly fits": {nobody, size, locked},
	} {
		t.Run(name, func(t *testing.T) {
			var own unix.Rlimit
			if err := unix.Getrlimit(unix.RLIMIT_MEMLOCK, &own); err != nil || own.Max < c.limit {
				t.Skipf("needs an RLIMIT_MEMLOCK of %d: %v", c.limit, err)
			}
			t.Setenv("PRIORITY_MEMLOCK", fmt.Sprint(c.limit))
			if got := child(t, "lock", c.user); got != c.want {
				t.Errorf("%s, want %s", got, c.want)
			}
		})
	}
}

func TestATightMemoryLimitPreventsTheLock(t *testing.T) {
	const tight, passed = "the memory limit of 96 MiB is below 512 MiB", "/proc/self/maps lists no program"
	for name, c := range map[string]struct{ cgroup, file, limit, want string }{
		"a pod":                 {"0::/", "memory.max", "100663296", tight},
		"a unit's slice":        {"0::/a.slice/b.service", "a.slice/memory.high", "100663296", tight},
		"a pod, cgroup v1":      {"4:memory:/kubepods/a:b\n0::/", "memory/memory.limit_in_bytes", "100663296", tight},
		"another unit":          {"0::/a.slice/b.service", "a.slice/c.service/memory.max", "100663296", passed},
		"another controller":    {"1:cpu:/a\n4:memory:/", "memory/a/memory.limit_in_bytes", "100663296", passed},
		"outside the namespace": {"0::/../..", "memory.max", "100663296", passed},
		"a roomy limit":         {"0::/", "memory.max", "536870912", passed},
		"no limit":              {"0::/", "memory.max", "max", passed},
		"empty files":           {"", "memory.max", "", passed},
	} {
		_, err := lockProgram(fstest.MapFS{"proc/self/maps": {}, "proc/self/cgroup": {Data: []byte(c.cgroup + "\n")}, "sys/fs/cgroup/" + c.file: {Data: []byte(c.limit + "\n")}})
		if fmt.Sprint(err) != c.want {
			t.Errorf("%s: %v, want %s", name, err, c.want)
		}
	}
}
