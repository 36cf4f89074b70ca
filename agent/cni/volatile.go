package cni

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
)

// The plugin can hold pods after a boot only if its binary and its configuration survive the reboot. This file checks that.

// inMemory reports whether a reboot is certain to empty the directory. An overlay does not count: statfs does not say
// where its upper layer is, and that is usually a disk.
func inMemory(dir string) bool {
	var fs unix.Statfs_t
	if unix.Statfs(dir, &fs) != nil {
		return false // install reports a directory that it cannot use
	}
	kind := uint32(fs.Type) // signed on some architectures
	return kind == unix.TMPFS_MAGIC || kind == unix.RAMFS_MAGIC
}

// volatileProblems returns a problem if a reboot removes the plugin or its configuration.
func (c Config) volatileProblems() []cluster.Problem {
	lost := slices.DeleteFunc(slices.Compact([]string{c.ConfDir, c.BinDir}), func(dir string) bool { return !inMemory(dir) })
	if len(lost) == 0 {
		return nil
	}
	effect := "containerd starts no pod until the agent has copied the CNI plugin again, and CRI-O starts all without rules"
	if lost[0] == c.ConfDir {
		effect = "pods will start before this node's rules are in place"
	}
	return []cluster.Problem{cluster.CNIFilesVolatile.On(cluster.Object{Name: "CNI " + lost[0]}, fmt.Sprintf(
		"after a reboot %s: the files in %s are only in memory (tmpfs or ramfs): "+
			"put the container runtime's CNI directories on a disk, or set agent.cni.enabled=false and drain the node before each reboot",
		effect, strings.Join(lost, " and ")))}
}
