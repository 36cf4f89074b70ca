package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/sallyport/sallyport/e2e/lab"
)

// CNI makes the network of the pods.
type CNI struct {
	Name string
	// SuppliedBy names the environment variable with the directory of its programs, if the user supplies them.
	SuppliedBy string
	// NoKubeProxy says that it implements Services itself.
	NoKubeProxy bool
	// DualStack says that pods and Nodes also have IPv6 addresses.
	DualStack bool
	// EndsAtPod says that its BPF program at a pod hands every packet to netfilter, and lets no later program run.
	EndsAtPod bool
	// Image writes the archive of its pods' image into a directory, and returns its path; nil for none.
	Image func(dir string) (string, error)
	// Config gives node j's list of plugins, /etc/cni/net.d/10-cluster.conflist. No installer runs, so the file is
	// there before the first boot. That hides an agent that starts before the CNI is installed. nil for a CNI whose
	// pods install the list.
	Config func(j int) string
	// Boot prepares node j each time it boots, before its kubelet runs; nil for nothing.
	Boot func(l *lab.Lab, j int) error
	// Install is called once, when the API server is ready and no node is; nil for nothing.
	Install func(ctx context.Context, c *Cluster) error
	// Programs builds its programs, and gives the folder that they and the plugins are
	// in; nil for Debian's plugins alone.
	Programs func(ctx context.Context, progress io.Writer) (string, error)
	// Daemons of node j, from the folder of its programs, in the order in which they are
	// started at each boot, after the kubelet; nil for none.
	Daemons func(c *Cluster, j int, programs string) []Daemon
}

// Supplied returns the CNIs that the user can supply, in each mode that is tested.
func Supplied() []*CNI {
	return []*CNI{
		Cilium("Cilium defaults", ""),
		CiliumWithGateway(),
		Cilium("Cilium native", CiliumNative),
		CurrentCalico(CalicoIPTables), CurrentCalico(CalicoNFTables), CurrentCalico(CalicoEBPF),
	}
}

// nodeCgroupV2 is where a node's processes see the node's own cgroup of version 2. See node.sh.
func nodeCgroupV2() string {
	if onlyCgroupV2() {
		return cgroupRoot
	}
	return version2
}

// notRootCgroup returns a shell command that exits unless path is a cgroup of version 2 other than the machine's root, which has
// the inode 1. A BPF program there would affect every process of the machine.
func notRootCgroup(path string) string {
	return fmt.Sprintf(`[ "$(stat -fc %%T %[1]s)" = cgroup2fs ] && [ "$(stat -c %%i %[1]s)" != 1 ] || exit 1`, path)
}

// Daemon is a program that a node runs from its boot on.
type Daemon struct {
	Name    string
	Command []string // its path and arguments
}

// Bridge is the bridge plugin, which masquerades what leaves the node's own pods, and
// routes between the nodes that somebody made by hand. The plugin has no default configuration. The gateway and the
// hairpin mode are those that flannel gives it.
var Bridge = CNI{
	Name: "bridge",
	Config: func(j int) string {
		return fmt.Sprintf(`{"cniVersion": "1.0.0", "name": "cluster", "plugins": [
  {"type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "hairpinMode": true, "ipMasq": true,
   "ipam": {"type": "host-local", "ranges": [[{"subnet": %q}]]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
`, lab.PodCIDR(j))
	},
	Boot: func(l *lab.Lab, j int) error {
		var errs []error
		for _, k := range l.Others(j) {
			errs = append(errs, l.Route(lab.NodeName(j), lab.PodCIDR(k), lab.OutsideAddr(k)))
		}
		return errors.Join(errs...)
	},
}
