package cluster

import (
	"context"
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
	downloaded, err := download(ctx, progress)
	if err != nil {
		return "", err
	}
	return built(ctx, "cluster", progress, downloaded, pinnedEtcd)
}

// download installs condaPackages once, and returns the directory with their programs.
func download(ctx context.Context, progress io.Writer) (string, error) {
	return cached("conda-"+hash(condaPackages), func(dir string) error {
		_, _ = fmt.Fprintln(progress, "downloading the Kubernetes programs from conda-forge, once")
		env := filepath.Join(dir, "env")
		args := append([]string{"create", "--yes", "--quiet", "--prefix", env, "--override-channels", "--channel", "conda-forge"}, condaPackages...)
		if out, err := exec.CommandContext(ctx, "micromamba", args...).CombinedOutput(); err != nil {
			return fmt.Errorf("install %v by micromamba: %w: %s", condaPackages, err, out)
		}
		for _, name := range append([]string{"helm"}, names...) {
			if err := os.Rename(filepath.Join(env, "bin", name), filepath.Join(dir, name)); err != nil {
				return fmt.Errorf("take %s out of its package: %w", name, err)
			}
		}
		return os.RemoveAll(env)
	})
}
