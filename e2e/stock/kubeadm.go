package stock

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const kubeadmConfig = "/root/kubeadm.yaml"

// startNodes boots all nodes, and runs kubeadm init meanwhile.
func (c *Cluster) startNodes(ctx context.Context) error {
	pod, err := cluster.WritePodImage(ctx, c.Lab.Options.Dir)
	if err != nil {
		return err
	}
	return onEach(Nodes, func(j int) error {
		if err := c.startNode(ctx, j, pod); err != nil || j != ControlPlane {
			return err
		}
		return c.initControlPlane(ctx)
	})
}

// startNode boots node j for the first time, and imports the images that kubeadm would pull.
func (c *Cluster) startNode(ctx context.Context, j int, podArchive string) error {
	if err := c.writeDisk(j); err != nil {
		return err
	}
	if err := c.boot(ctx, j); err != nil {
		return err
	}
	if err := cluster.Await(ctx, c.Options.Progress, func() error { return c.booted(ctx, j) }); err != nil {
		return err
	}
	names, err := c.imageNames(ctx, j)
	if err != nil {
		return err
	}
	errs := []error{
		c.Import(ctx, j, podArchive, cluster.PodImage, names["pause"]),
		c.Import(ctx, j, filepath.Join(c.software.packed, "addons.tar"), addonsImage, names["kube-proxy"], names["coredns"]),
	}
	if j == ControlPlane {
		errs = append(errs, c.Import(ctx, j, filepath.Join(c.software.packed, "control-plane.tar"), controlPlaneImage,
			names["kube-apiserver"], names["kube-controller-manager"], names["kube-scheduler"], names["etcd"]))
	}
	return errors.Join(errs...)
}

// booted returns nil once node j runs containerd and has its address.
func (c *Cluster) booted(ctx context.Context, j int) error {
	if _, err := c.Run(ctx, j, "systemctl", "is-active", "containerd"); err != nil {
		return err
	}
	route, err := c.Run(ctx, j, "ip", "route", "get", c.Options.Addr(lab.PartnerAddr).String())
	if err == nil && !strings.Contains(route, " src "+c.NodeAddr(j).String()+" ") {
		err = fmt.Errorf("%s has no lease: %s", lab.NodeName(j), route)
	}
	return err
}

// imageNames returns the references that kubeadm expects, by program.
func (c *Cluster) imageNames(ctx context.Context, j int) (map[string]string, error) {
	list, err := c.Run(ctx, j, "kubeadm", "config", "images", "list", "--kubernetes-version", c.software.version)
	names := map[string]string{}
	for _, reference := range strings.Fields(list) {
		program, _, _ := strings.Cut(path.Base(reference), ":")
		names[program] = reference
	}
	return names, err
}

func (c *Cluster) initControlPlane(ctx context.Context) error {
	config, err := c.render("kubeadm.yaml")
	if err != nil {
		return err
	}
	root, err := c.Path(ControlPlane, "/")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(root, kubeadmConfig), []byte(config), 0o644); err != nil {
		return err
	}
	if _, err := c.Run(ctx, ControlPlane, "kubeadm", "init", "--config", kubeadmConfig); err != nil {
		return err
	}
	admin, err := os.ReadFile(filepath.Join(root, "etc/kubernetes/admin.conf"))
	if err != nil {
		return err
	}
	if err := os.WriteFile(c.kubeconfig(), admin, 0o600); err != nil {
		return err
	}
	return errors.Join(c.adaptCorefile(ctx), c.installCNI(ctx))
}

// newerOptions are the options of kubeadm's Corefile that the version coreDNS rejects. They turn parts of its cache off.
var newerOptions = regexp.MustCompile(`(?m)^ +disable (success|denial) .*\n`)

func (c *Cluster) adaptCorefile(ctx context.Context) error {
	config, err := c.Kubectl(ctx, "", "get", "--namespace=kube-system", "configmap/coredns", "-o", "yaml")
	if err == nil {
		_, err = c.Kubectl(ctx, newerOptions.ReplaceAllString(config, ""), "replace", "-f", "-")
	}
	return err
}

// Replace joins a new machine that has the name and the address of node j, which must have no power.
func (c *Cluster) Replace(ctx context.Context, j int) error {
	pod, err := cluster.WritePodImage(ctx, c.Lab.Options.Dir)
	if err := errors.Join(err, os.RemoveAll(c.disk(j))); err != nil {
		return err
	}
	if err := c.startNode(ctx, j, pod); err != nil {
		return err
	}
	return c.join(ctx, j)
}

func (c *Cluster) joinWorkers(ctx context.Context) error {
	return c.join(ctx, c.Lab.Others(ControlPlane)...)
}

func (c *Cluster) join(ctx context.Context, nodes ...int) error {
	join, err := c.Run(ctx, ControlPlane, "kubeadm", "token", "create", "--print-join-command")
	if err != nil {
		return err
	}
	return onEach(nodes, func(j int) error {
		_, err := c.Run(ctx, j, strings.Fields(join)...)
		return err
	})
}

// AwaitKubeProxy waits until node j reaches the API server by its Service.
func (c *Cluster) AwaitKubeProxy(ctx context.Context, j int) error {
	return cluster.Await(ctx, c.Options.Progress, func() error {
		ctx, cancel := context.WithTimeout(ctx, 20*time.Millisecond)
		defer cancel()
		conn, err := c.dial(ctx, lab.NodeName(j), c.settings().APIService.String())
		if err != nil {
			return fmt.Errorf("kube-proxy on %s has no rules: %w", lab.NodeName(j), err)
		}
		return conn.Close()
	})
}

func (c *Cluster) awaitAddons(ctx context.Context) error {
	for _, args := range [][]string{
		{"wait", "nodes", "--all", "--for=condition=Ready"},
		{"rollout", "status", "--namespace", c.Options.CNI.Namespace, "daemonset/cni"},
		{"rollout", "status", "--namespace", "kube-system", "deployment/coredns"},
	} {
		if err := cluster.Await(ctx, c.Options.Progress, func() error {
			_, err := c.Kubectl(ctx, "", append(args, "--timeout=20s")...)
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}
