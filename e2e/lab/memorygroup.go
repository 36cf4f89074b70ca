package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// memoryGroup is a cgroup whose memory and disk can be limited. It hides the differences between cgroup v1 and v2.
type memoryGroup struct {
	memory, io         string // directories
	usage, limit, rate string // files in them
	noLimit            string
	rateKey, noRate    string
}

// makeMemoryGroup makes or finds the group. It has no swap, and a process that exceeds its limit waits instead of being killed.
func makeMemoryGroup(root, name string) (memoryGroup, error) {
	if _, err := os.Stat(filepath.Join(root, "cgroup.controllers")); err != nil {
		g := memoryGroup{
			memory: filepath.Join(root, "memory", name), usage: "memory.usage_in_bytes", limit: "memory.limit_in_bytes", noLimit: "-1",
			io: filepath.Join(root, "blkio", name), rate: "blkio.throttle.read_bps_device", noRate: "0",
		}
		return g, errors.Join(os.MkdirAll(g.memory, 0o755), os.MkdirAll(g.io, 0o755), setCgroup(g.memory, "memory.oom_control", "1"), setCgroup(g.memory, "memory.swappiness", "0"))
	}
	dir := filepath.Join(root, name)
	g := memoryGroup{memory: dir, usage: "memory.current", limit: "memory.high", noLimit: "max", io: dir, rate: "io.max", rateKey: "rbps=", noRate: "max"}
	err := errors.Join(setCgroup(root, "cgroup.subtree_control", "+memory +io"), os.MkdirAll(dir, 0o755))
	_ = setCgroup(dir, "memory.swap.max", "0") // a kernel without swap lacks the file
	return g, err
}

// squeeze sets the limit that leaves the group cacheLeft bytes beside the memory that cannot be reclaimed.
func (g memoryGroup) squeeze() error {
	stat, statErr := os.ReadFile(filepath.Join(g.memory, "memory.stat"))
	usage, usageErr := os.ReadFile(filepath.Join(g.memory, g.usage))
	pinned, err := strconv.Atoi(strings.TrimSpace(string(usage)))
	if err := errors.Join(statErr, usageErr, err); err != nil {
		return err
	}
	for line := range strings.SplitSeq(string(stat), "\n") {
		if key, value, _ := strings.Cut(line, " "); key == "active_file" || key == "inactive_file" {
			cached, _ := strconv.Atoi(value)
			pinned -= cached
		}
	}
	err = setCgroup(g.memory, g.limit, strconv.Itoa(max(0, pinned)+cacheLeft))
	if errors.Is(err, unix.EBUSY) { // cgroup v1 could not reclaim that much yet
		return nil
	}
	return err
}

func (g memoryGroup) slowDown(disk string) error {
	return setCgroup(g.io, g.rate, fmt.Sprintf("%s %s%d", disk, g.rateKey, diskRate))
}

func (g memoryGroup) relieve(disk string) error {
	return errors.Join(setCgroup(g.memory, g.limit, g.noLimit), setCgroup(g.io, g.rate, disk+" "+g.rateKey+g.noRate))
}

func setCgroup(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o644)
}
