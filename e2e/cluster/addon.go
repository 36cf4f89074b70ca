package cluster

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

// These variables name directories with software that edits a node's CNI configuration, which the user supplies. Each has the
// directory image, with the files of the software's image.
const (
	// MultusEnv also has the manifests multus-daemonset.yml and multus-daemonset-thick.yml.
	MultusEnv = "MULTUS_BIN"
	// IstioEnv also has istio-cni.yaml, which is the chart istio-cni, rendered for the namespace kube-system. Give its pods
	// hostNetwork: after a power cut, Istio 1.29's plugin refuses every pod until its own one has started.
	IstioEnv = "ISTIO_BIN"
)

// Addon is a DaemonSet in kube-system that adds a plugin to the CNI.
type Addon struct {
	// SuppliedBy names the environment variable with its directory.
	SuppliedBy string
	Manifest   string
	DaemonSet  string
}

// The addons that a user can supply.
var (
	ThinMultus  = Addon{MultusEnv, "multus-daemonset.yml", "kube-multus-ds"}
	ThickMultus = Addon{MultusEnv, "multus-daemonset-thick.yml", "kube-multus-ds"}
	Istio       = Addon{IstioEnv, "istio-cni.yaml", "istio-cni-node"}
)

func (a Addon) reference() string { return "cluster.sallyport.test/" + a.DaemonSet + ":1" }

// image writes the archive of the addon's image into a directory, and returns its path.
func (a Addon) image(dir string) (string, error) {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	err := errors.Join(w.AddFS(os.DirFS(filepath.Join(os.Getenv(a.SuppliedBy), "image"))), w.Close())
	l := layer{path: filepath.Join(dir, a.DaemonSet+".layer"), sum: fmt.Sprintf("%x", sha256.Sum256(b.Bytes()))}
	if err := errors.Join(err, os.WriteFile(l.path, b.Bytes(), 0o644)); err != nil {
		return "", fmt.Errorf("pack the image of %s: %w", a.DaemonSet, err)
	}
	image := filepath.Join(dir, a.DaemonSet+".tar")
	return image, writeImage(image, a.reference(), command{}, l)
}

var (
	imageField = regexp.MustCompile(`(?m)^( +image:) .*$`)
	// Multus runs the CNI under a limit of a tenth of a CPU, which a busy machine turns into timeouts. No limit hides OOM kills.
	limitsField = regexp.MustCompile(`(?m)^ +limits:\n +cpu: .*\n +memory: .*\n`)
)

// InstallAddon applies the manifest of one of Options.Addons, and waits for its pods.
func (c *Cluster) InstallAddon(ctx context.Context, a Addon) error {
	text, err := os.ReadFile(filepath.Join(os.Getenv(a.SuppliedBy), a.Manifest))
	if err != nil {
		return err
	}
	manifest := limitsField.ReplaceAllString(imageField.ReplaceAllString(string(text), "$1 "+a.reference()), "")
	if _, err := c.API.Kubectl(ctx, manifest, "apply", "-f", "-"); err != nil {
		return err
	}
	return c.AwaitAddon(ctx, a)
}

// AwaitAddon waits until the addon runs on every node.
func (c *Cluster) AwaitAddon(ctx context.Context, a Addon) error {
	_, err := c.API.Kubectl(ctx, "", "rollout", "status", "--namespace=kube-system", "daemonset", a.DaemonSet, "--timeout="+WaitLimit.String())
	return err
}

// Missing returns an error if the user has not supplied programs that the options ask for.
func (o Options) Missing() error {
	variables := []string{o.Runtime.SuppliedBy}
	if o.CNI != nil {
		variables = append(variables, o.CNI.SuppliedBy)
	}
	for _, a := range o.Addons {
		variables = append(variables, a.SuppliedBy)
	}
	var unset []string
	for _, name := range variables {
		if name != "" && os.Getenv(name) == "" {
			unset = append(unset, "$"+name)
		}
	}
	if len(unset) > 0 {
		return fmt.Errorf("the cluster needs the programs of %s: see go doc -all ./e2e/cluster", strings.Join(unset, " and "))
	}
	return nil
}
