package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/sallyport/sallyport/e2e/lab"
)

// This file exports the parts that package stock builds its own kind of cluster from.

// FlannelObjects are flannel's namespace, service account and RBAC permissions.
const FlannelObjects = flannelObjects

// Cached returns a directory of the user's cache. It calls fill once for each set of inputs.
func Cached(name string, inputs []string, fill func(dir string) error) (string, error) {
	return cached(name+"-"+hash(inputs), fill)
}

// Download installs packages from conda-forge once, and returns a directory with the named programs.
func Download(ctx context.Context, progress io.Writer, packages []string, programs ...string) (string, error) {
	return download(ctx, progress, packages, programs)
}

// MakeCgroups creates the cgroup PREFIX/NODE of node j in every hierarchy. The lab removes it.
func MakeCgroups(l *lab.Lab, j int) error { return (&Cluster{Lab: l}).makeCgroups(j) }

// WritePodImage compiles cmd/pod, writes PodImage into the directory, and returns the archive's path.
func WritePodImage(ctx context.Context, dir string) (string, error) { return podImage(ctx, dir, "") }

// WriteImage writes an image archive whose layers are the given tar files.
func WriteImage(path, reference string, entrypoint []string, tars ...string) error {
	var layers []layer
	for _, tar := range tars {
		f, err := os.Open(tar)
		if err != nil {
			return fmt.Errorf("read a layer of %s: %w", reference, err)
		}
		sum := sha256.New()
		_, err = io.Copy(sum, f)
		if err := errors.Join(err, f.Close()); err != nil {
			return fmt.Errorf("read a layer of %s: %w", reference, err)
		}
		layers = append(layers, layer{path: tar, sum: fmt.Sprintf("%x", sum.Sum(nil))})
	}
	return writeImage(path, reference, command{entrypoint: entrypoint}, layers...)
}
