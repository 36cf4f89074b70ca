package cluster

import (
	"fmt"
	"os"
)

// These variables name directories with other container runtimes, which the user supplies.
const (
	// ContainerdEnv has containerd and containerd-shim-runc-v2 of version 2.
	ContainerdEnv = "CONTAINERD_BIN"
	// CRIOEnv has crio and pinns. The machine also needs conmon.
	CRIOEnv = "CRIO_BIN"
)

// Runtime is the nodes' container runtime.
type Runtime struct {
	// SuppliedBy names the environment variable with the directory of its programs, if the user supplies them.
	SuppliedBy string
	Socket     string
	// Settings are added to containerd's table for the CNI, or to CRI-O's.
	Settings string
	// script starts it in node.sh, and imports the images in "$@".
	script string
}

// Containerd is the machine's containerd.
var Containerd = Runtime{Socket: "/run/containerd/containerd.sock", script: containerdScript}

// Containerd2 is the containerd of ContainerdEnv.
var Containerd2 = Runtime{SuppliedBy: ContainerdEnv, Socket: Containerd.Socket, script: containerdScript}

// CRIO is the CRI-O of CRIOEnv.
var CRIO = Runtime{SuppliedBy: CRIOEnv, Socket: "/run/crio/crio.sock", script: crioScript}

const containerdScript = `containerd --config /etc/containerd/config.toml >> "$dir/containerd.log" 2>&1 &
until ctr version >/dev/null 2>&1; do sleep 0.05; done
if [ ! -e "$dir/imported" ]; then # the disk outlives a power cut
	for image in "$@"; do ctr -n k8s.io images import "$image"; done
	touch "$dir/imported"
fi
`

// CRI-O may empty its storage after a power cut, so each boot imports the images.
const crioScript = `crio --config "$dir/crio.conf" >> "$dir/crio.log" 2>&1 &
until [ -S /run/crio/crio.sock ]; do sleep 0.05; done
for image in "$@"; do buildah pull --quiet "docker-archive:$image"; done
`

// Each setting below that is not the program's default says why the machine needs it, and what it could hide.

const containerdConfig = `version = 2
# These would load a module into the machine's kernel and write to its /opt. No test uses them.
disabled_plugins = ["io.containerd.snapshotter.v1.aufs", "io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
  # No registry has the usual pause image.
  sandbox_image = %q
  # Lowering the score needs CAP_SYS_RESOURCE, which containers lack. This hides the order of OOM kills.
  restrict_oom_score_adj = true
  # The profile would be loaded into the machine's kernel. This hides what the default profile denies.
  disable_apparmor = true
[plugins."io.containerd.grpc.v1.cri".cni]
%s
`

const crioConfig = `[crio.image]
# No registry has the usual pause image.
pause_image = %q
pause_command = ""
[crio.runtime]
# The nodes have no systemd, and the machine has no crun. This hides systemd's cgroup paths.
cgroup_manager = "cgroupfs"
default_runtime = "runc"
# These would load a profile into the machine's kernel, and write to its /etc.
apparmor_profile = "unconfined"
irqbalance_config_restore_file = "disable"
[crio.runtime.runtimes.runc]
monitor_cgroup = "pod"
runtime_path = %q
[crio.network]
%s
`

// runcScript keeps CRI-O from asking for what the machine may lack: CAP_SYS_RESOURCE, which a lower OOM score needs too, and a cgroup
// for huge pages. This hides the order of OOM kills.
const runcScript = `#!/bin/bash
for argument; do
	if [ "$previous" = --bundle ]; then
		spec=$(jq 'del(.process.oomScoreAdj, .linux.resources.hugepageLimits) |
			.process.capabilities[]? -= ["CAP_SYS_RESOURCE"]' "$argument/config.json")
		echo "$spec" > "$argument/config.json"
	fi
	previous=$argument
done
exec /usr/sbin/runc "$@"
`

// files returns the runtime's files for a node's directory.
func (r Runtime) files(dir string) map[string]string {
	script := r.script
	if r.SuppliedBy != "" {
		script = fmt.Sprintf("PATH=%q:$PATH\n", os.Getenv(r.SuppliedBy)) + script
	}
	return map[string]string{
		"runtime.sh":                 script,
		"etc-containerd/config.toml": fmt.Sprintf(containerdConfig, PodImage, r.Settings),
		"crio.conf":                  fmt.Sprintf(crioConfig, PodImage, dir+"/runc", r.Settings),
		"runc":                       runcScript,
	}
}
