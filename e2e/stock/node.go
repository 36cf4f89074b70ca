package stock

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// node is the current boot of a node.
type node struct {
	unshare *os.Process // the parent of the node's systemd
	off     chan struct{}
}

// pid returns the number that the machine has for the node's systemd.
func (n *node) pid() (string, error) {
	if n.unshare == nil {
		return "", errors.New("the node has not booted")
	}
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%[1]d/task/%[1]d/children", n.unshare.Pid))
	pid := strings.TrimSpace(string(children))
	// Until boot.sh has started systemd, the process has the machine's root directory.
	if name, _ := os.ReadFile("/proc/" + pid + "/comm"); string(name) != "systemd\n" {
		return "", errors.New("systemd does not run")
	}
	return pid, nil
}

func (n *node) cutPower() {
	if n.unshare != nil {
		_ = n.unshare.Kill()
		<-n.off
	}
}

func (c *Cluster) disk(j int) string { return filepath.Join(c.Lab.Options.Dir, lab.NodeName(j)) }

func (c *Cluster) cgroup(j int) string { return filepath.Join(c.Options.Prefix, lab.NodeName(j)) }

// writeDisk writes the files in which node j differs from a new Debian.
func (c *Cluster) writeDisk(j int) error {
	changes := filepath.Join(c.disk(j), "changes")
	etc, err := fs.Sub(files, "etc")
	if err != nil {
		return err
	}
	script, err := files.ReadFile("boot.sh")
	errs := []error{err, os.CopyFS(filepath.Join(changes, "etc"), etc), os.WriteFile(filepath.Join(c.disk(j), "boot.sh"), script, 0o644)}
	for name, text := range map[string]string{
		"hostname":   lab.NodeName(j),
		"machine-id": fmt.Sprintf("%032x", j),
		"hosts":      "127.0.0.1 localhost\n::1 localhost ip6-localhost\n127.0.1.1 " + lab.NodeName(j), // as Debian's installer writes it
	} {
		errs = append(errs, os.WriteFile(filepath.Join(changes, "etc", name), []byte(text+"\n"), 0o644))
	}
	return errors.Join(errs...)
}

// boot starts node j in the lab's network namespace for it, and waits until its systemd runs.
func (c *Cluster) boot(ctx context.Context, j int) error {
	if err := errors.Join(c.unconfigure(j), cluster.MakeCgroups(c.Lab, j)); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(c.disk(j), "boot.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	// `ip netns exec` would hide the machine's cgroups.
	cmd := exec.Command("nsenter", "--net=/run/netns/"+c.Lab.FullName(lab.NodeName(j)), "bash", filepath.Join(c.disk(j), "boot.sh"), "power",
		c.cgroup(j), c.disk(j), filepath.Join(c.software.debian, "root"), filepath.Join(c.software.packed, "bin"))
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("boot %s: %w", lab.NodeName(j), err)
	}
	n := c.nodes[j]
	*n = node{unshare: cmd.Process, off: make(chan struct{})}
	ctx, cancel := context.WithCancelCause(ctx)
	go func(off chan struct{}) {
		err := cmd.Wait()
		said, _ := os.ReadFile(log.Name())
		cancel(fmt.Errorf("%s has ended: %w: %s", lab.NodeName(j), err, said))
		close(off)
	}(n.off)
	return cluster.Await(ctx, c.Options.Progress, func() error {
		_, err := n.pid()
		return err
	})
}

// Reboot runs `systemctl reboot` on node j, and returns when the next boot's systemd runs. The node keeps its disk, and gets
// a new network namespace.
func (c *Cluster) Reboot(ctx context.Context, j int) error {
	_, err := c.Run(ctx, j, "systemctl", "reboot") // the shutdown may kill the command
	off := c.nodes[j].off
	if err := cluster.Await(ctx, c.Options.Progress, func() error {
		select {
		case <-off:
			return nil
		default:
			return errors.Join(fmt.Errorf("%s has not shut down", lab.NodeName(j)), err)
		}
	}); err != nil {
		return err
	}
	if err := errors.Join(lab.RemoveCgroups(c.cgroup(j)), c.Lab.Reboot(j)); err != nil {
		return err
	}
	return c.boot(ctx, j)
}

// CutPower ends node j's processes and its kernel's state at once, and leaves its link down.
func (c *Cluster) CutPower(j int) error {
	c.nodes[j].cutPower()
	return errors.Join(lab.RemoveCgroups(c.cgroup(j)), c.Lab.Reboot(j), c.unconfigure(j))
}

// PowerOn boots node j after CutPower, with the disk that it had.
func (c *Cluster) PowerOn(ctx context.Context, j int) error { return c.boot(ctx, j) }

// Path returns the path under which the machine sees a file of node j, until the node shuts down.
func (c *Cluster) Path(j int, file string) (string, error) {
	pid, err := c.nodes[j].pid()
	return filepath.Join("/proc", pid, "root", file), err
}

// command returns a command that runs in all namespaces of node j.
func (c *Cluster) command(j int, line ...string) (*exec.Cmd, error) {
	pid, err := c.nodes[j].pid()
	if err != nil {
		return nil, fmt.Errorf("run %s on %s: %w", line[0], lab.NodeName(j), err)
	}
	cmd := exec.Command("nsenter", append([]string{"--target", pid, "--all", "--"}, line...)...)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"}
	return cmd, nil
}

// Run runs a command on node j, and returns its standard output.
func (c *Cluster) Run(ctx context.Context, j int, line ...string) (string, error) {
	cmd, err := c.command(j, line...)
	if err != nil {
		return "", err
	}
	return output(ctx, cmd)
}

// Import gives node j an image, as if the node had pulled it under each of the names.
func (c *Cluster) Import(ctx context.Context, j int, archive, reference string, names ...string) error {
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	cmd, err := c.command(j, "ctr", "--namespace=k8s.io", "images", "import", "-")
	if err != nil {
		return err
	}
	cmd.Stdin = f
	if _, err := output(ctx, cmd); err != nil {
		return err
	}
	_, err = c.Run(ctx, j, append([]string{"ctr", "--namespace=k8s.io", "images", "tag", "--force", reference}, names...)...)
	return err
}
