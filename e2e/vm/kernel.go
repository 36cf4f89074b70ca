package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// origins name, for each kernel series, the Debian release that has it, and the package that depends on its latest
// build.
var origins = map[string]struct{ suite, latest string }{
	"5.10": {"bullseye", "linux-image-amd64"},
	"6.1":  {"bookworm", "linux-image-amd64"},
	"6.12": {"bookworm", "linux-image-6.12-amd64"},
}

const aptSources = `deb [arch=amd64 signed-by=%[2]s] http://deb.debian.org/debian %[1]s main
deb [arch=amd64 signed-by=%[2]s] http://deb.debian.org/debian-security %[1]s-security main
`

const debianKeyring = "/usr/share/keyrings/debian-archive-keyring.gpg"

// unpack leaves out the drivers of hardware, which are most of the package. It decompresses the modules, which would
// take the emulated CPU much longer.
const unpack = `set -eo pipefail
mkdir tree
dpkg-deb --fsys-tarfile ./*.deb | tar -xC tree --exclude='*/kernel/sound' --exclude='*/kernel/drivers/[!cnv]*' \
	--exclude='*/kernel/drivers/net/ethernet' --exclude='*/kernel/drivers/net/wireless'
[ -e tree/lib ] || ln -s usr/lib tree/lib
find tree -name '*.ko.xz' -exec xz -d {} +
depmod -b tree "$(ls tree/lib/modules)"`

var errNotServed = errors.New("the kernel cannot be downloaded from Debian")

// kernel is an unpacked kernel package. It is never installed.
type kernel struct {
	root    string
	release string // as uname -r prints it
}

func (k kernel) image() string   { return filepath.Join(k.root, "boot", "vmlinuz-"+k.release) }
func (k kernel) modules() string { return filepath.Join(k.root, "lib", "modules", k.release) }

// findKernel returns the cached kernel of a series, and downloads it first if there is none.
func findKernel(ctx context.Context, series string) (kernel, error) {
	if _, known := origins[series]; !known {
		return kernel{}, fmt.Errorf("kernel series %q: give 5.10, 6.1 or 6.12", series)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return kernel{}, err
	}
	root := filepath.Join(cache, "sallyport", "kernels", series)
	if _, err := os.Stat(root); err != nil {
		if err := download(ctx, series, root); err != nil {
			return kernel{}, fmt.Errorf("get Linux %s: %w", series, err)
		}
	}
	releases, err := os.ReadDir(filepath.Join(root, "lib", "modules"))
	if err != nil || len(releases) != 1 {
		return kernel{}, fmt.Errorf("%s: not an unpacked kernel: delete it", root)
	}
	return kernel{root: root, release: releases[0].Name()}, nil
}

// download gives apt its own sources and package lists, so that the host may run any Debian release.
func download(ctx context.Context, series, root string) error {
	if err := os.MkdirAll(filepath.Dir(root), 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(filepath.Dir(root), "download")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	origin, sources := origins[series], filepath.Join(dir, "sources.list")
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "lists", "partial"), 0o755),
		os.WriteFile(sources, fmt.Appendf(nil, aptSources, origin.suite, debianKeyring), 0o644)); err != nil {
		return err
	}
	apt := func(program string, args ...string) (string, error) {
		for _, option := range []string{
			"Dir::Etc::SourceList=" + sources, "Dir::Etc::SourceParts=-", "Dir::State::Lists=" + filepath.Join(dir, "lists"),
			"Dir::State::Status=/dev/null", "Dir::Cache=" + dir, "APT::Architecture=amd64", "APT::Sandbox::User=root", "Acquire::Languages=none",
		} {
			args = append(args, "-o", option)
		}
		return output(ctx, dir, program, args...)
	}
	_, updateErr := apt("apt-get", "update") // one of the two sources is enough
	depends, err := apt("apt-cache", "depends", origin.latest)
	name := regexp.MustCompile(`linux-image-` + regexp.QuoteMeta(series) + `\.[^\s>]+`).FindString(depends)
	if name == "" {
		return errors.Join(fmt.Errorf("%w: %s has no %s", errNotServed, origin.suite, origin.latest), updateErr, err)
	}
	note("downloading %s", name)
	if _, err := apt("apt-get", "download", name); err != nil {
		return errors.Join(errNotServed, err)
	}
	if _, err := output(ctx, dir, "bash", "-c", unpack); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(dir, "tree"), root); !errors.Is(err, os.ErrExist) { // another process was faster
		return err
	}
	return nil
}

// output runs a program in a directory, and returns its standard output.
func output(ctx context.Context, dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	c := exec.CommandContext(ctx, program, args...)
	c.Dir, c.Stderr = dir, &stderr
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
