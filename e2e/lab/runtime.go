package lab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/sallyport/sallyport/agent/cni"
)

// Runtime is a model of one node's container runtime and CNI. The lab wires pods itself, so the CNI's one plugin only reports their
// addresses.
type Runtime struct {
	lab  *Lab
	node int
	// Dir has the CNI's configuration and plugins, and RunDir is what a reboot empties.
	Dir, RunDir string
}

// Runtime returns that of node j.
func (l *Lab) Runtime(j int) Runtime {
	dir := filepath.Join(l.Options.Dir, "cni", NodeName(j))
	return Runtime{lab: l, node: j, Dir: dir, RunDir: filepath.Join(dir, "run")}
}

// Install writes the CNI's files, and returns the agent's flags for them.
func (r Runtime) Install() (flags []string, _ error) {
	const (
		plugin  = "#!/bin/sh\n[ \"$CNI_COMMAND\" != ADD ] || echo \"$RESULT\"\n"
		network = `{"cniVersion":"1.0.0","name":"pods","plugins":[{"type":"bridge"}]}`
	)
	err := errors.Join(
		os.MkdirAll(filepath.Join(r.Dir, "lib"), 0o755),
		os.WriteFile(filepath.Join(r.Dir, "bridge"), []byte(plugin), 0o755),
		os.WriteFile(filepath.Join(r.Dir, "10-pods.conflist"), []byte(network), 0o644),
	)
	return []string{"--cni-conf-dir", r.Dir, "--cni-bin-dir", r.Dir, "--run-dir", r.RunDir}, err
}

// StartAgent starts the node's agent with the CNI plugin, as the chart does.
func (r Runtime) StartAgent(args ...string) (*Program, error) {
	flags, err := r.Install()
	if err != nil {
		return nil, err
	}
	return r.lab.StartAgent(r.node, append(flags, args...)...)
}

// Reboot reboots the node.
func (r Runtime) Reboot() error { return errors.Join(r.lab.Reboot(r.node), os.RemoveAll(r.RunDir)) }

// Plugin returns the configuration by which the plugin finds the agent.
func (r Runtime) Plugin() cni.PluginConf { return cni.PluginConf{RunDir: r.RunDir} }

// Gated returns an error until pods pass Sallyport's plugin, and an agent has had live rules since the boot.
func (r Runtime) Gated() error {
	if !r.Plugin().ReadRules().Live {
		return fmt.Errorf("the agent of %s lets no selected pod start", NodeName(r.node))
	}
	_, err := os.Stat(filepath.Join(r.Dir, cni.File))
	return err
}

// Add calls Sallyport's plugin for a new sandbox of the pod. The error has the plugin's message.
func (r Runtime) Add(ctx context.Context, pod *Pod, addrs ...netip.Addr) error {
	return r.call(ctx, "ADD", pod, addrs)
}

// Del calls the plugin for the end of the pod's sandbox.
func (r Runtime) Del(ctx context.Context, pod *Pod) error { return r.call(ctx, "DEL", pod, nil) }

func (r Runtime) call(ctx context.Context, command string, pod *Pod, addrs []netip.Addr) error {
	node, err := r.lab.Namespace(NodeName(r.node))
	if err != nil {
		return err
	}
	conf, err := os.Open(filepath.Join(r.Dir, cni.File))
	if err != nil {
		return err
	}
	defer conf.Close()
	var ips []map[string]netip.Prefix
	for _, addr := range addrs {
		ips = append(ips, map[string]netip.Prefix{"address": netip.PrefixFrom(addr, addr.BitLen()-8)})
	}
	result, _ := json.Marshal(map[string]any{"cniVersion": "1.0.0", "ips": ips}) // all its types can be encoded
	// The node gets a /var/lib of its own, for libcni's cache.
	plugin := exec.CommandContext(ctx, "unshare", "--mount", "sh", "-c", `mount -n --bind "$CNI_PATH/lib" /var/lib && exec "$CNI_PATH/$0"`, cni.Plugin)
	plugin.Stdin = conf
	plugin.Env = []string{
		"PATH=" + os.Getenv("PATH"), "RESULT=" + string(result),
		"CNI_COMMAND=" + command, "CNI_CONTAINERID=" + pod.Name, "CNI_IFNAME=eth0", "CNI_PATH=" + r.Dir,
		"CNI_NETNS=/run/netns/" + r.lab.FullName(pod.Name),
		fmt.Sprintf("CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAMESPACE=%s;K8S_POD_NAME=%s;K8S_POD_UID=%s", pod.Namespace, pod.Name, pod.UID),
	}
	return node.Do(func() error {
		if out, err := plugin.CombinedOutput(); err != nil {
			return fmt.Errorf("%s of %s: %w: %s", command, pod.Name, err, out)
		}
		return nil
	})
}
