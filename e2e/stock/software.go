package stock

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// No registry can be reached, so two images hold all programs, and the nodes tag them with the names that kubeadm expects.
// The tests therefore do not show how long a pull delays a pod.
const (
	addonsImage       = "cluster.sallyport.test/addons:1" // kube-proxy, CoreDNS and the CNI
	controlPlaneImage = "cluster.sallyport.test/control-plane:1"
)

// coreDNS is the newest version on conda-forge. It is older than kubeadm's, but needs no compiling. No test here
// uses FQDN destinations, which the area cluster tests with a current CoreDNS.
const coreDNS = "coredns=1.8.4"

// software has the directories, all in the user's cache, that a cluster is installed from.
type software struct {
	version    string // of Kubernetes, such as v1.34.3
	kubernetes string // has kubectl and helm
	debian     string // see debian.sh
	packed     string // has the images' archives, and in bin/ the nodes' own programs
}

func getSoftware(ctx context.Context, cni CNI, progress io.Writer) (s software, err error) {
	if s.kubernetes, err = cluster.Programs(ctx, progress); err != nil {
		return s, err
	}
	version, err := output(ctx, exec.Command(filepath.Join(s.kubernetes, "kubelet"), "--version"))
	if err != nil {
		return s, err
	}
	s.version = strings.TrimSpace(strings.TrimPrefix(version, "Kubernetes "))
	packages := []string{"kubernetes-server=" + strings.TrimPrefix(s.version, "v"), coreDNS}
	downloaded, err := cluster.Download(ctx, progress, packages, "kubeadm", "coredns")
	if err != nil {
		return s, err
	}
	if s.debian, err = installDebian(ctx, progress); err != nil {
		return s, err
	}
	built, err := cni.build(ctx, progress)
	if err != nil {
		return s, err
	}
	own := append(in(s.kubernetes, "kubelet"), in(downloaded, "kubeadm")...)
	addons := append(append(in(downloaded, "coredns"), in(s.kubernetes, "kube-proxy")...), in(built, cni.programs...)...)
	controlPlane := in(s.kubernetes, "kube-apiserver", "kube-controller-manager", "kube-scheduler", "etcd")
	s.packed, err = cluster.Cached("stock-images", []string{s.debian, fmt.Sprint(own, addons, controlPlane)}, func(dir string) error {
		if _, err := output(ctx, exec.Command("install", append([]string{"-D", "--target-directory", filepath.Join(dir, "bin")}, own...)...)); err != nil {
			return err
		}
		if err := s.pack(ctx, filepath.Join(dir, "addons.tar"), addonsImage, addons); err != nil {
			return err
		}
		return s.pack(ctx, filepath.Join(dir, "control-plane.tar"), controlPlaneImage, controlPlane)
	})
	return s, err
}

func installDebian(ctx context.Context, progress io.Writer) (string, error) {
	script, err := files.ReadFile("debian.sh")
	if err != nil {
		return "", err
	}
	return cluster.Cached("stock-debian", []string{string(script)}, func(dir string) error {
		_, _ = fmt.Fprintln(progress, "installing Debian for the nodes, once")
		var said strings.Builder
		if err := cluster.Builder(ctx, &said, string(script), dir); err != nil {
			return fmt.Errorf("%w: %s", err, &said)
		}
		return nil
	})
}

// pack writes an image of Debian's base layer and the programs. The first program is the entrypoint.
func (s software) pack(ctx context.Context, archive, reference string, programs []string) error {
	layer := archive + ".layer"
	defer os.Remove(layer)
	args := append([]string{"--create", "--dereference", "--hard-dereference", "--file", layer, "--transform", "s,.*/,usr/local/bin/,"}, programs...)
	if _, err := output(ctx, exec.Command("tar", args...)); err != nil {
		return err
	}
	return cluster.WriteImage(archive, reference, []string{filepath.Base(programs[0])}, filepath.Join(s.debian, "base.tar"), layer)
}

// in returns the paths of files in a directory.
func in(dir string, names ...string) (paths []string) {
	for _, name := range names {
		paths = append(paths, filepath.Join(dir, name))
	}
	return paths
}
