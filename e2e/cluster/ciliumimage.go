package cluster

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const ciliumReference = "cluster.sallyport.test/cilium:1"

// ciliumImage writes an image of links into the directory. Its pods mount the machine's /usr, and CiliumEnv as /cilium.
func ciliumImage(dir string) (string, error) {
	links := map[string]string{"var/run": "/run", "opt/cni/bin/cilium-cni": "/cilium/cilium-cni"}
	for _, name := range []string{"bin", "sbin", "lib", "lib64"} {
		links[name] = "usr/" + name
	}
	for _, name := range []string{"init-container.sh", "install-plugin.sh", "cni-uninstall.sh"} {
		links[name] = "cilium/" + name
	}
	alternatives, err := filepath.Glob("/etc/alternatives/*") // of iptables, for example
	errs := []error{err}
	for _, path := range alternatives {
		if target, err := os.Readlink(path); err == nil {
			links[path[1:]] = target
		}
	}
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for name := range strings.FieldsSeq("usr run tmp etc etc/alternatives var var/lib var/lib/cilium opt opt/cni opt/cni/bin cni") {
		errs = append(errs, w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: name, Mode: 0o755}))
	}
	for name, target := range links {
		errs = append(errs, w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: name, Linkname: target, Mode: 0o755}))
	}
	protocols, err := os.ReadFile("/etc/protocols")
	errs = append(errs, err, addFile(w, "etc/protocols", 0o644, protocols), w.Close())
	l := layer{path: filepath.Join(dir, "cilium.layer"), sum: fmt.Sprintf("%x", sha256.Sum256(b.Bytes()))}
	if err := errors.Join(append(errs, os.WriteFile(l.path, b.Bytes(), 0o644))...); err != nil {
		return "", fmt.Errorf("pack Cilium's image: %w", err)
	}
	image := filepath.Join(dir, "cilium.tar")
	return image, writeImage(image, ciliumReference, command{path: "/cilium:"}, l)
}
