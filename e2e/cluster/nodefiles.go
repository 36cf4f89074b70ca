package cluster

import (
	_ "embed"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/e2e/lab"
)

//go:embed node.sh
var nodeScript string

// podCIDRs holds the ranges of all nodes' pods.
var podCIDRs = netip.MustParsePrefix("10.244.0.0/16")

// StaticPods is each node's directory for the manifests of static pods.
const StaticPods = "/var/lib/kubelet/manifests"

// Each setting below that is neither the program's default nor kubeadm's says why the machine needs it, and what it could hide.

const kubeletConfig = `apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: %[2]q}}
clusterDomain: cluster.local
# The nodes share /etc.
staticPodPath: ` + StaticPods + `
clusterDNS: [%[3]s]
# The nodes share one cgroup tree, and have no systemd, which is kubeadm's driver. This hides systemd's cgroup paths.
cgroupDriver: cgroupfs
cgroupRoot: %[1]s
# Lowering the score needs CAP_SYS_RESOURCE, which containers lack. This hides the order of OOM kills.
oomScoreAdj: 0
# The machine may have swap. This could hide nothing: pods still get none.
failSwapOn: false
# The default is in /usr, which is the machine's. No test has such a plugin.
volumePluginDir: /var/lib/kubelet/volumeplugins
# The disk is the machine's and may be nearly full, and no registry has the images. This hides evictions, and an
# image that must be pulled again.
evictionHard: {memory.available: 100Mi, nodefs.available: 1%%, imagefs.available: 1%%, nodefs.inodesFree: 1%%}
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
`

const proxyConfig = `apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: %q}
mode: %s
clusterCIDR: %s
# The size of conntrack's table is the machine's. This hides a table that fills at kube-proxy's size.
conntrack: {maxPerCore: 0}
`

// Debian's containernetworking-plugins.
const cniPlugins = "/usr/lib/cni"

// nodeFiles writes what node j's programs are configured by.
func (c *Cluster) nodeFiles(j int, labels ...string) error {
	name, dir := lab.NodeName(j), c.nodeDir(j)
	kubeconfig, proxy := filepath.Join(dir, "kubelet.kubeconfig"), filepath.Join(dir, "proxy.kubeconfig")
	servers := "" // pods have their node's where the cluster has none
	if c.Options.Resolver.IsValid() {
		servers = DNSAddr.String()
	}
	files := map[string]string{
		"kubelet.yaml":       fmt.Sprintf(kubeletConfig, c.kubeletCgroupRoot(j), c.API.CAFile, servers),
		"proxy.yaml":         fmt.Sprintf(proxyConfig, proxy, c.Options.ProxyMode, podCIDRs),
		"kubelet.options":    lines("--config", filepath.Join(dir, "kubelet.yaml"), "--kubeconfig", kubeconfig),
		"kube-proxy.options": lines("--config", filepath.Join(dir, "proxy.yaml")),
		"hosts":              lines("127.0.0.1 localhost", "127.0.1.1 "+name), // as Debian's installer writes it
		"node.sh":            nodeScript,
	}
	maps.Copy(files, c.Options.Runtime.files(dir))
	files["kubelet.options"] += lines("--container-runtime-endpoint=unix://"+c.Options.Runtime.Socket, "--node-labels="+strings.Join(labels, ","))
	if c.Options.CNI.Config != nil {
		files["etc-cni/net.d/10-cluster.conflist"] = c.Options.CNI.Config(j)
	}
	if c.Options.CNI.DualStack {
		files["kubelet.options"] += lines("--node-ip", fmt.Sprintf("%s,%s", lab.OutsideAddr(j), lab.Twin(lab.OutsideAddr(j))))
	}
	if c.Options.CNI.NoKubeProxy {
		files["kube-proxy.program"] = "/bin/true"
	}
	var daemons []string
	if c.Options.CNI.Daemons != nil {
		for _, d := range c.Options.CNI.Daemons(c, j, c.plugins) {
			daemons = append(daemons, d.Name)
			files[d.Name+".program"], files[d.Name+".options"] = d.Command[0], lines(d.Command[1:]...)
		}
	}
	files["daemons"] = lines(daemons...)
	for file, text := range files {
		path := filepath.Join(dir, file)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return fmt.Errorf("make the folders of %s: %w", name, err)
		}
		if err := os.WriteFile(path, []byte(text), 0o755); err != nil {
			return fmt.Errorf("write the files of %s: %w", name, err)
		}
	}
	if err := c.nodePlugins(dir); err != nil {
		return fmt.Errorf("give %s the plugins of the CNI: %w", name, err)
	}
	if err := c.kubelets[j-1].kubeconfig(kubeconfig, c.API.URL, c.API.CAFile); err != nil {
		return err
	}
	return c.proxy.kubeconfig(proxy, c.API.URL, c.API.CAFile)
}

// nodePlugins puts the CNI's plugins into a folder of the node's own.
func (c *Cluster) nodePlugins(dir string) error {
	bin := filepath.Join(dir, "opt-cni", "bin")
	entries, err := os.ReadDir(c.plugins)
	errs := []error{err, os.MkdirAll(bin, 0o755)}
	place := os.Symlink
	if len(c.Options.Addons) > 0 { // Multus looks for the plugins from its container, where a link has no target
		place = func(from, to string) error { return exec.Command("cp", "--dereference", from, to).Run() }
	}
	for _, e := range entries {
		errs = append(errs, place(filepath.Join(c.plugins, e.Name()), filepath.Join(bin, e.Name())))
	}
	return errors.Join(errs...)
}

func lines(words ...string) string { return strings.Join(words, "\n") + "\n" }
