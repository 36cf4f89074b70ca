package stock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Hosts are the hosts of a lab's DMZ, booted as plain Debian with systemd and without Kubernetes. Their DNS server is
// lab.PublicAddr.
type Hosts struct{ c *Cluster }

// BootHosts boots them. The caller closes them before the lab, also after an error.
func BootHosts(ctx context.Context, l *lab.Lab, progress io.Writer) (Hosts, error) {
	c := &Cluster{Options: Options{Prefix: l.Options.Prefix, Progress: progress}, Lab: l, nodes: map[int]*node{}}
	h := Hosts{c}
	debian, err := installDebian(ctx, progress)
	c.software = software{debian: debian, packed: filepath.Join(l.Options.Dir, "no-kubernetes")}
	errs := []error{err, os.MkdirAll(filepath.Join(c.software.packed, "bin"), 0o755)}
	for _, j := range l.Options.Outside {
		c.nodes[j] = &node{}
		errs = append(errs, c.writeDisk(j))
		for name, text := range map[string]string{
			"systemd/network/10-eth0.network":   fmt.Sprintf("[Match]\nName=eth0\n[Network]\nAddress=%s/24\nGateway=%s\n", l.NodeIP(j), lab.RouterDMZ),
			"resolv.conf":                       fmt.Sprintln("nameserver", lab.PublicAddr),
			"sysctl.d/kubernetes.conf":          "",
			"systemd/system/kubelet.service":    "", // an empty unit is masked
			"systemd/system/containerd.service": "",
		} {
			errs = append(errs, os.WriteFile(filepath.Join(c.disk(j), "changes", "etc", name), []byte(text), 0o644))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return h, err
	}
	return h, onEach(l.Options.Outside, func(j int) error { return h.Boot(ctx, j) })
}

// Boot starts host j, and returns when its systemd runs.
func (h Hosts) Boot(ctx context.Context, j int) error { return h.c.boot(ctx, j) }

// CutPower ends host j's processes and its kernel's state at once.
func (h Hosts) CutPower(j int) error {
	_, err := h.c.Lab.PowerCut(j) // first, so that no FIN of a killed process leaves
	return errors.Join(err, h.c.CutPower(j))
}

// Pid returns the process whose namespaces are host j's, until the next boot.
func (h Hosts) Pid(j int) (string, error) { return h.c.nodes[j].pid() }

// Run runs a shell script on host j, and returns its standard output.
func (h Hosts) Run(ctx context.Context, j int, script string) (string, error) {
	return h.c.Run(ctx, j, "sh", "-ec", script)
}

// Close ends all processes of the hosts.
func (h Hosts) Close() {
	for _, n := range h.c.nodes {
		n.cutPower()
	}
}
