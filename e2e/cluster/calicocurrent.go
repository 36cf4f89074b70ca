package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

// CalicoEnv names a directory with Calico 3.32 or later, which the user supplies. It has:
//   - calico-node, calico and calico-ipam
//   - the manifest calico-vxlan.yaml
//   - lib/calico/bpf, the directory /usr/lib/calico/bpf of Calico's image
//
// The eBPF data plane also needs bpftool in /usr/sbin.
const CalicoEnv = "CALICO_BIN"

// DataPlane is how Felix programs a node.
type DataPlane string

// Felix's data planes.
const (
	CalicoIPTables DataPlane = "iptables"
	CalicoNFTables DataPlane = "nftables"
	CalicoEBPF     DataPlane = "eBPF"
)

const felixConfiguration = "{apiVersion: crd.projectcalico.org/v1, kind: FelixConfiguration, metadata: {name: default}, spec: {%s}}"

var felixSettings = map[DataPlane]string{
	CalicoIPTables: "nftablesMode: Disabled",
	CalicoNFTables: "nftablesMode: Enabled",
	CalicoEBPF:     "bpfEnabled: true, bpfDisableUnprivileged: false", // that sysctl is the machine's
}

// CurrentCalico is like Calico, with the programs of CalicoEnv. The eBPF data plane is dual stack.
func CurrentCalico(plane DataPlane) *CNI {
	dir := os.Getenv(CalicoEnv)
	return &CNI{
		Name:        "Calico " + string(plane),
		SuppliedBy:  CalicoEnv,
		NoKubeProxy: plane == CalicoEBPF,
		DualStack:   plane == CalicoEBPF,
		Config: func(j int) string {
			// The plugin waits for Felix, which takes seconds on a busy machine. That hides Calico's drops of a new pod's first packets.
			more := fmt.Sprintf(`"assign_ipv6": "%t"}, "policy_setup_timeout_seconds": 60`, plane == CalicoEBPF)
			return strings.Replace(Calico.Config(j), `"calico-ipam"}`, `"calico-ipam", `+more, 1)
		},
		Programs: func(context.Context, io.Writer) (string, error) {
			return cached("calico-supplied-"+hash([]string{dir}), func(all string) error {
				return errors.Join(linkAll(dir, all), linkAll(cniPlugins, all))
			})
		},
		Install: func(ctx context.Context, c *Cluster) error {
			objects, err := withoutWorkloads(filepath.Join(dir, "calico-vxlan.yaml"))
			if err != nil {
				return err
			}
			if err := applyCalico(ctx, c, objects); err != nil {
				return err
			}
			return Await(ctx, c.Options.Progress, func() error { // until the CRD is served
				_, err := c.API.Kubectl(ctx, fmt.Sprintf(felixConfiguration, felixSettings[plane]), "apply", "-f", "-")
				return err
			})
		},
		Daemons: func(c *Cluster, j int, programs string) []Daemon {
			if plane == CalicoEBPF {
				return calicoNode(c, j, programs, fmt.Sprintf(ebpfScript, dir))
			}
			return calicoNode(c, j, programs, "")
		},
	}
}

// ebpfScript gives a node what Calico's image and init container do, and keeps Felix from the machine's global sysctls.
const ebpfScript = `mount -t bpf bpf /sys/fs/bpf
mount -t overlay -o ro,lowerdir=%s/lib:/usr/lib overlay /usr/lib
mount --rbind -o ro /proc/sys/kernel /proc/sys/kernel
`
