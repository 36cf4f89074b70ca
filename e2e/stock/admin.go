package stock

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/e2e/lab"
)

func (c *Cluster) kubeconfig() string { return filepath.Join(c.Lab.Options.Dir, "admin.conf") }

// Admin returns a command on the administrator's host. It has kubectl and helm in its PATH, and kubeadm's admin.conf.
func (c *Cluster) Admin(name string, args ...string) (*exec.Cmd, error) {
	ns, err := c.Lab.Namespace(AdminHost)
	if err != nil {
		return nil, err
	}
	home := filepath.Join(c.Lab.Options.Dir, AdminHost)
	cmd := ns.Command("env", append([]string{name}, args...)...)
	cmd.Env = []string{"HOME=" + home, "KUBECONFIG=" + c.kubeconfig(), "PATH=" + c.software.kubernetes + ":" + os.Getenv("PATH")}
	return cmd, nil
}

// Administer runs a command on the administrator's host, and returns its standard output.
func (c *Cluster) Administer(ctx context.Context, input, name string, args ...string) (string, error) {
	cmd, err := c.Admin(name, args...)
	if err != nil {
		return "", err
	}
	cmd.Stdin = strings.NewReader(input)
	return output(ctx, cmd)
}

// Kubectl runs kubectl with the input.
func (c *Cluster) Kubectl(ctx context.Context, input string, args ...string) (string, error) {
	return c.Administer(ctx, input, "kubectl", args...)
}

// RESTConfig is for a client in this process, which can poll at less cost than kubectl.
func (c *Cluster) RESTConfig() (*rest.Config, error) {
	config, err := clientcmd.BuildConfigFromFlags("", c.kubeconfig())
	if err != nil {
		return nil, err
	}
	config.Dial = func(ctx context.Context, _, address string) (net.Conn, error) { return c.dial(ctx, AdminHost, address) }
	return config, nil
}

// dial opens a TCP connection from a host of the lab.
func (c *Cluster) dial(ctx context.Context, host, address string) (conn net.Conn, err error) {
	ns, err := c.Lab.Namespace(host)
	if err != nil {
		return nil, err
	}
	err = ns.Do(func() error {
		conn, err = new(net.Dialer).DialContext(ctx, "tcp", address)
		return err
	})
	return conn, err
}

// WriteReport writes the nodes' kernel state, journals and pod logs, and the API server's objects, into a directory.
func (c *Cluster) WriteReport(ctx context.Context, dir string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	errs := []error{c.Lab.WriteReport(dir)}
	write := func(file, text string, err error) {
		if err != nil {
			text += fmt.Sprintf("\n%v\n", err)
		}
		errs = append(errs, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o644))
	}
	for _, j := range Nodes {
		journal, err := c.Run(ctx, j, "journalctl", "--output=short-precise")
		write(filepath.Join(lab.NodeName(j), "journal.txt"), journal, err)
		errs = append(errs, os.CopyFS(filepath.Join(dir, lab.NodeName(j), "pods"), os.DirFS(filepath.Join(c.disk(j), "var/log/pods"))))
	}
	for name, args := range map[string]string{
		"pods":   "get pods --all-namespaces -o wide",
		"nodes":  "get nodes -o yaml",
		"events": "get events --all-namespaces --sort-by=.lastTimestamp",
		"routes": "get egressroutes -o yaml",
	} {
		out, err := c.Kubectl(ctx, "", append(strings.Fields(args), "--request-timeout=10s")...)
		write(name+".txt", out, err)
	}
	return errors.Join(errs...)
}
