package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// cpuRequests divides the CPU between groups of processes, as a kubelet does between pods.
type cpuRequests struct {
	root   string   // of the CPU controller's hierarchy
	isV1   bool     // of cgroups
	groups []string // the first contains the others
}

// gatewaysRequest returns the chart's CPU request for a gateway, in thousandths of a CPU.
func gatewaysRequest() (int, error) {
	var values struct {
		Gateway struct{ Resources corev1.ResourceRequirements }
	}
	text, err := os.ReadFile("charts/sallyport/values.yaml")
	if err == nil {
		err = yaml.Unmarshal(text, &values)
	}
	return int(values.Gateway.Resources.Requests.Cpu().MilliValue()), err
}

func machinesMilliCPU() int { return 1000 * runtime.NumCPU() }

func newCPURequests(name string) (*cpuRequests, error) {
	c := &cpuRequests{root: "/sys/fs/cgroup"}
	if _, err := os.Stat(filepath.Join(c.root, "cpu/cpu.shares")); err == nil {
		c.root, c.isV1 = filepath.Join(c.root, "cpu"), true
	}
	all := filepath.Join(c.root, name)
	err := c.makeGroup(all, machinesMilliCPU())
	if err == nil && !c.isV1 {
		err = setCgroup(all, "cgroup.subtree_control", "+cpu")
	}
	return c, err
}

// add makes a pod of the processes.
func (c *cpuRequests) add(name string, milliCPU int, pids []int) error {
	group := filepath.Join(c.groups[0], name)
	err := c.makeGroup(group, milliCPU)
	for _, pid := range pids {
		err = errors.Join(err, setCgroup(group, "cgroup.procs", pid))
	}
	return err
}

func (c *cpuRequests) makeGroup(dir string, milliCPU int) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	c.groups = append(c.groups, dir)
	if !c.isV1 {
		return setCgroup(dir, "cpu.weight", max(1, milliCPU/10))
	}
	// Where the kernel has this file, a real-time thread needs a budget to join the group.
	realTimeMicroseconds := 200_000
	if len(c.groups) == 1 {
		realTimeMicroseconds = 900_000
	}
	_ = setCgroup(dir, "cpu.rt_runtime_us", realTimeMicroseconds)
	return setCgroup(dir, "cpu.shares", milliCPU*1024/1000)
}

// remove releases the processes.
func (c *cpuRequests) remove() (err error) {
	for _, group := range slices.Backward(c.groups) {
		pids, _ := os.ReadFile(filepath.Join(group, "cgroup.procs"))
		for pid := range strings.FieldsSeq(string(pids)) {
			_ = setCgroup(c.root, "cgroup.procs", pid) // it may have ended
		}
		_ = setCgroup(group, "cpu.rt_runtime_us", 0) // the kernel would take it back only later
		err = errors.Join(err, os.Remove(group))
	}
	return err
}

func setCgroup(dir, file string, value any) error {
	return os.WriteFile(filepath.Join(dir, file), fmt.Append(nil, value), 0o644)
}

// withChildren returns the process and the children of its main thread.
func withChildren(pid int) []int {
	pids := []int{pid}
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", pid))
	for child := range strings.FieldsSeq(string(children)) {
		n, _ := strconv.Atoi(child)
		pids = append(pids, n)
	}
	return pids
}
