package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
)

// condaPackages have the programs that the module in programs/ builds, of the same minor version of Kubernetes.
var condaPackages = []string{"kubernetes-server=1.34.3", "kubernetes-node=1.34.3", "kubernetes-client=1.34.3", "kubernetes-helm=3.19.0"}

// pinnedEtcd is the etcd that this version of Kubernetes requires. The newest one of conda-forge is 3.4.16. With that
// etcd, the API server streams no lists, and a watch without a resource version fails with status 504.
var pinnedEtcd = module{folder: "programs", programs: map[string]string{Etcd: "go.etcd.io/etcd/server/v3"}}

// prebuilt returns a directory with the programs from conda-forge, and with an etcd that is compiled once.
func prebuilt(ctx context.Context, progress io.Writer) (string, error) {
	downloaded, err := download(ctx, progress, condaPackages, append([]string{"helm"}, names...))
	if err != nil {
		return "", err
	}
	return built(ctx, "cluster", progress, downloaded, pinnedEtcd)
}

// WithAPIServerOf returns a directory like that of Programs, whose API server has another version, such as "1.31".
// It needs micromamba.
func WithAPIServerOf(ctx context.Context, version string, progress io.Writer) (string, error) {
	programs, err := Programs(ctx, progress)
	if err != nil {
		return "", err
	}
	server, err := download(ctx, progress, []string{"kubernetes-server=" + version}, []string{KubeAPIServer})
	if err != nil {
		return "", err
	}
	return cached("cluster-"+hash([]string{server, programs}), func(dir string) error {
		return errors.Join(linkAll(server, dir), linkAll(programs, dir))
	})
}

// download installs packages once, and returns the directory with their programs.
func download(ctx context.Context, progress io.Writer, packages, programs []string) (string, error) {
	return cached("conda-"+hash(packages), func(dir string) error {
		_, _ = fmt.Fprintln(progress, "downloading the Kubernetes programs from conda-forge, once")
		env := filepath.Join(dir, "env")
		args := append([]string{"create", "--yes", "--quiet", "--prefix", env, "--override-channels", "--channel", "conda-forge"}, packages...)
		if out, err := exec.CommandContext(ctx, "micromamba", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("install %v by micromamba: %w: %s", packages, err, out)
		}
		for _, name := range programs {
			if err := os.Rename(filepath.Join(env, "bin", name), filepath.Join(dir, name)); err != nil {
				return fmt.Errorf("take %s out of its package: %w", name, err)
			}
		}
		return os.RemoveAll(env)
	})
}
