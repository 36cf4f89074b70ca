package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	cgroupRoot = "/sys/fs/cgroup"
	version2   = cgroupRoot + "/unified"
)

// nodeShares is the weight of all pods of a node, as the kubelet weighs those of one with
// this machine's processors: a new cgroup would weigh as much as any one program beside it.
var nodeShares = 1024 * runtime.NumCPU()

// cgroup is node j's, under every controller. The lab removes those of its prefix.
func (c *Cluster) cgroup(j int) string {
	return filepath.Join(c.Lab.Options.Prefix, lab.NodeName(j))
}

// onlyCgroupV2 reports whether the machine mounts cgroup v2 alone. Otherwise its controllers are bound to v1.
func onlyCgroupV2() bool {
	_, err := os.Stat(cgroupRoot + "/cgroup.controllers")
	return err == nil
}

// kubeletCgroupRoot is node j's cgroup as its kubelet sees it. With v2 alone, node.sh creates a cgroup namespace there.
func (c *Cluster) kubeletCgroupRoot(j int) string {
	if onlyCgroupV2() {
		return "/"
	}
	return "/" + c.cgroup(j)
}

// makeCgroups creates node j's cgroup, with the controllers that the kubelet requires.
func (c *Cluster) makeCgroups(j int) error {
	if onlyCgroupV2() {
		return c.makeCgroupsV2(j)
	}
	return c.makeCgroupsV1(j)
}

func (c *Cluster) makeCgroupsV2(j int) error {
	parent := cgroupRoot
	for _, level := range []struct {
		name  string
		nodes int
	}{{c.Lab.Options.Prefix, c.Lab.Options.Nodes}, {lab.NodeName(j), 1}} {
		if err := delegateControllers(parent); err != nil {
			return err
		}
		path := filepath.Join(parent, level.name)
		if err := os.MkdirAll(path, 0o755); err != nil {
			return fmt.Errorf("create cgroup: %w", err)
		}
		// 1024 shares of v1 are a weight of 100, and the largest weight is 10000.
		weight := min(level.nodes*nodeShares*100/1024, 10000)
		if err := os.WriteFile(filepath.Join(path, "cpu.weight"), []byte(strconv.Itoa(weight)), 0o644); err != nil {
			return fmt.Errorf("set the CPU weight of a cgroup: %w", err)
		}
		parent = path
	}
	return nil
}

// delegateControllers enables all controllers of a v2 cgroup for its children.
func delegateControllers(cgroup string) error {
	available, err := os.ReadFile(filepath.Join(cgroup, "cgroup.controllers"))
	if err != nil {
		return fmt.Errorf("list cgroup controllers: %w", err)
	}
	// One write enables all controllers or none. With cpu alone, a cgroup that has processes would become a thread root.
	all := "+" + strings.Join(strings.Fields(string(available)), " +")
	if err := os.WriteFile(filepath.Join(cgroup, "cgroup.subtree_control"), []byte(all), 0o644); err != nil {
		return fmt.Errorf("enable the cgroup controllers: %w (in a container, first move all processes out of %s)", err, cgroup)
	}
	return nil
}

// inDaemonsCgroup returns a command that first joins the cgroup of node j's daemons, where there is one. nsenter leaves
// a process in its old cgroup, which is outside of the node's cgroup namespace.
func (c *Cluster) inDaemonsCgroup(j int, cmd *exec.Cmd) *exec.Cmd {
	if !onlyCgroupV2() {
		return cmd
	}
	procs := filepath.Join(cgroupRoot, c.cgroup(j), "daemons", "cgroup.procs")
	return exec.Command("sh", append([]string{"-c", `echo 0 > "$0" && exec "$@"`, procs}, cmd.Args...)...)
}

// makeCgroupsV1 makes the root of node j's pods, which the kubelet demands to exist. A new
// cpuset is empty, and nothing can run in it, until it is filled (cpusets.rst). In version 2
// it is all that the node sees of the tree, whose root would be all nodes' and clusters'.
func (c *Cluster) makeCgroupsV1(j int) error {
	controllers, err := filepath.Glob(cgroupRoot + "/*/tasks")
	if err != nil || len(controllers) == 0 {
		return errors.New("no cgroups are mounted on " + cgroupRoot + ": mount cgroup v2 there, or use a cluster you have (E2E_KUBECONFIG)")
	}
	if _, err := os.Stat(version2); err == nil {
		if err := os.MkdirAll(filepath.Join(version2, c.cgroup(j)), 0o755); err != nil {
			return fmt.Errorf("make a cgroup of version 2: %w", err)
		}
	}
	for _, tasks := range controllers {
		root := filepath.Dir(tasks)
		path := root
		for i, part := range []string{c.Lab.Options.Prefix, lab.NodeName(j)} {
			path = filepath.Join(path, part)
			if err := os.MkdirAll(path, 0o755); err != nil {
				return fmt.Errorf("make cgroup %s: %w", path, err)
			}
			for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
				all, err := os.ReadFile(filepath.Join(root, file))
				if os.IsNotExist(err) {
					continue
				} else if err != nil {
					return fmt.Errorf("read cgroup %s: %w", root, err)
				}
				if err := os.WriteFile(filepath.Join(path, file), all, 0o644); err != nil {
					return fmt.Errorf("fill cgroup %s: %w", path, err)
				}
			}
			shares := nodeShares
			if i == 0 {
				shares *= c.Lab.Options.Nodes
			}
			weight := filepath.Join(path, "cpu.shares")
			if _, err := os.Stat(weight); err != nil {
				continue // another controller's
			}
			if err := os.WriteFile(weight, []byte(strconv.Itoa(shares)), 0o644); err != nil {
				return fmt.Errorf("weigh cgroup %s: %w", path, err)
			}
		}
	}
	return nil
}
