package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/e2e/netns"
)

// processesWith returns the cluster's processes whose file in /proc contains the text, as this machine numbers them.
func (c *Cluster) processesWith(file, text string) (pids []int) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		cgroups, _ := os.ReadFile(filepath.Join(dir, "cgroup")) // the process may have ended
		content, _ := os.ReadFile(filepath.Join(dir, file))
		if strings.Contains(string(cgroups), "/"+c.Options.Prefix+"/") && strings.Contains(string(content), text) {
			pid, _ := strconv.Atoi(filepath.Base(dir))
			pids = append(pids, pid)
		}
	}
	return pids
}

// Processes returns the nodes' processes with a name.
func (c *Cluster) Processes(name string) []int { return c.processesWith("comm", name+"\n") }

// PodNamespace waits for a pod of the namespace default, and returns its network namespace. The lab removes the name.
func (c *Cluster) PodNamespace(ctx context.Context, pod string) (*netns.NS, error) {
	uid, err := c.API.Kubectl(ctx, "", "wait", "pod/"+pod, "--for=condition=Ready", "--timeout=1h", "-o", "jsonpath={.metadata.uid}")
	if err != nil {
		return nil, err
	}
	pids := c.processesWith("cgroup", "pod"+strings.TrimSpace(uid))
	if len(pids) == 0 {
		return nil, fmt.Errorf("the pod %s has no process", pod)
	}
	name := c.Lab.FullName(pod)
	if out, err := exec.CommandContext(ctx, "ip", "netns", "attach", name, strconv.Itoa(pids[0])).CombinedOutput(); err != nil {
		return nil, fmt.Errorf("name the network namespace of %s: %w: %s", pod, err, out)
	}
	return netns.Open(name)
}
