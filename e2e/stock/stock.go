package stock

import (
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"text/template"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

//go:embed etc *.sh *.yaml
var files embed.FS

// ControlPlane is the number of the node that runs the API server.
const ControlPlane = 1

// Nodes are the numbers of all nodes. A test that needs more sets it before Up.
var Nodes = []int{1, 2, 3}

// Options describe a cluster.
type Options struct {
	// Prefix of the cluster's namespaces, cgroups and directory.
	Prefix string
	CNI    CNI
	// IPv6 gives nodes, pods and Services only IPv6 addresses. A kubelet without --node-ip puts IPv6 first only on a node
	// that has no IPv4 default route.
	IPv6 bool
	// VIP is the only source that lab.PartnerAddr admits.
	VIP netip.Addr
	// Progress is told what takes long.
	Progress io.Writer
}

// Addr returns one of the lab's IPv4 addresses in the cluster's address family.
func (o Options) Addr(a netip.Addr) netip.Addr {
	if o.IPv6 {
		return lab.Twin(a)
	}
	return a
}

// Cluster is a running cluster.
type Cluster struct {
	Options Options
	Lab     *lab.Lab

	software software
	nodes    map[int]*node
}

// Up starts a cluster, and waits until its DNS pods are ready. The caller closes it, also after an error if it is not nil.
func Up(ctx context.Context, o Options) (*Cluster, error) {
	if err := equipped(); err != nil {
		return nil, err
	}
	s, err := getSoftware(ctx, o.CNI, o.Progress)
	if err != nil {
		return nil, err
	}
	l, err := lab.Up(lab.Options{Prefix: o.Prefix, Nodes: len(Nodes), VIPs: []netip.Addr{o.VIP}, PodsPerNode: -1, BareNodes: true})
	if err != nil {
		return nil, err
	}
	c := &Cluster{Options: o, Lab: l, software: s, nodes: map[int]*node{}}
	for _, j := range Nodes {
		c.nodes[j] = &node{}
	}
	began := time.Now()
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"the router serves DHCP", c.startNetwork},
		{"the nodes have booted, and kubeadm init has ended", c.startNodes},
		{"the workers have joined", c.joinWorkers},
		{"the CNI and the DNS are ready", c.awaitAddons},
	} {
		if err := step.do(ctx); err != nil {
			return c, err
		}
		_, _ = fmt.Fprintf(o.Progress, "%3.0f s: %s\n", time.Since(began).Seconds(), step.name)
	}
	return c, nil
}

func equipped() error {
	errs := []error{cluster.Equipped()}
	if _, err := exec.LookPath("dnsmasq"); err != nil {
		errs = append(errs, errors.New("dnsmasq is missing: run make deps-stock, or apt-get install dnsmasq-base"))
	}
	if _, err := exec.LookPath("micromamba"); err != nil {
		errs = append(errs, errors.New("micromamba is missing: put it into the PATH, so that it can download kubeadm and CoreDNS from conda-forge"))
	}
	return errors.Join(errs...)
}

// Close ends the cluster and removes it.
func (c *Cluster) Close() error {
	for _, n := range c.nodes {
		n.cutPower()
	}
	return c.Lab.Close()
}

// onEach calls the function for all the nodes at once.
func onEach(nodes []int, do func(j int) error) error {
	var g errgroup.Group
	for _, j := range nodes {
		g.Go(func() error { return do(j) })
	}
	return g.Wait()
}

// settings are the values of the YAML templates.
type settings struct {
	Version, Image string
	IPv6           bool
	Pods, Services netip.Prefix
	APIService     netip.AddrPort
	ControlPlane   netip.Addr
}

func (c *Cluster) settings() settings {
	s := settings{
		Version: c.software.version, Image: addonsImage, IPv6: c.Options.IPv6, ControlPlane: c.NodeAddr(ControlPlane),
		Pods: netip.MustParsePrefix("10.244.0.0/16"), Services: netip.MustParsePrefix("10.96.0.0/12"),
	}
	if s.IPv6 {
		s.Pods = netip.MustParsePrefix("fd00:10:244::/56")
		s.Services = netip.MustParsePrefix("fd00:10:96::/112")
	}
	s.APIService = netip.AddrPortFrom(s.Services.Addr().Next(), 443)
	return s
}

func (c *Cluster) render(file string) (string, error) {
	t, err := template.ParseFS(files, file)
	if err != nil {
		return "", err
	}
	var text strings.Builder
	err = t.Execute(&text, c.settings())
	return text.String(), err
}

// output runs a command until it or the context ends, and returns its standard output.
func output(ctx context.Context, cmd *exec.Cmd) (string, error) {
	var out, said strings.Builder
	cmd.Stdout = &out
	cmd.Stderr = &said
	cmd.WaitDelay = time.Minute // on a busy machine, reading the output can outlast the command by seconds
	if err := cmd.Start(); err != nil {
		return "", err
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(os.Kill) })()
	if err := cmd.Wait(); err != nil {
		return out.String(), fmt.Errorf("%s: %w: %s", strings.Join(cmd.Args, " "), errors.Join(context.Cause(ctx), err), strings.TrimSpace(said.String()))
	}
	return out.String(), nil
}
