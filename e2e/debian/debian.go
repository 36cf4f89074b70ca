// Package debian unpacks packages of any Debian release into a cache, for tests. It installs nothing.
package debian

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// ErrNotServed means that Debian's mirror cannot be reached, or does not have a package.
var ErrNotServed = errors.New("it cannot be downloaded from Debian")

const (
	sources = `deb [arch=%[3]s signed-by=%[2]s] http://deb.debian.org/debian %[1]s main
deb [arch=%[3]s signed-by=%[2]s] http://deb.debian.org/debian-security %[1]s-security main
`
	keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
)

// Release is a Debian release for one architecture, such as bookworm for amd64.
type Release struct{ Suite, Architecture string }

// Apt runs apt-get or apt-cache for a release, and returns the standard output.
type Apt func(program string, args ...string) (string, error)

// Cached returns a directory of the cache. If it is not there yet, Cached calls download, and then runs the bash script
// unpack beside the downloaded packages. The script must fill the directory "tree".
func (r Release) Cached(ctx context.Context, name string, download func(Apt) error, unpack string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	root := filepath.Join(cache, "sallyport", name)
	if _, err := os.Stat(root); err == nil {
		return root, nil
	}
	if err := os.MkdirAll(filepath.Dir(root), 0o755); err != nil {
		return "", err
	}
	dir, err := os.MkdirTemp(filepath.Dir(root), "download")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	apt, err := r.apt(ctx, dir)
	if err != nil {
		return "", err
	}
	_, updateErr := apt("apt-get", "update") // one of the two sources is enough
	if err := download(apt); err != nil {
		return "", errors.Join(ErrNotServed, updateErr, err)
	}
	if _, err := Output(ctx, dir, "bash", "-c", unpack); err != nil {
		return "", err
	}
	if err := os.Rename(filepath.Join(dir, "tree"), root); err != nil && !errors.Is(err, os.ErrExist) { // another process was faster
		return "", err
	}
	return root, nil
}

// apt gives apt its own sources and package lists in dir, so that the host may run any Debian release.
func (r Release) apt(ctx context.Context, dir string) (Apt, error) {
	list := filepath.Join(dir, "sources.list")
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "lists", "partial"), 0o755),
		os.WriteFile(list, fmt.Appendf(nil, sources, r.Suite, keyring, r.Architecture), 0o644)); err != nil {
		return nil, err
	}
	return func(program string, args ...string) (string, error) {
		for _, option := range []string{
			"Dir::Etc::SourceList=" + list, "Dir::Etc::SourceParts=-", "Dir::State::Lists=" + filepath.Join(dir, "lists"),
			"Dir::State::Status=/dev/null", "Dir::Cache=" + dir, "APT::Architecture=" + r.Architecture, "APT::Sandbox::User=root", "Acquire::Languages=none",
		} {
			args = append(args, "-o", option)
		}
		return Output(ctx, dir, program, args...)
	}, nil
}

// Output runs a program in a directory, and returns its standard output.
func Output(ctx context.Context, dir, program string, args ...string) (string, error) {
	var stderr bytes.Buffer
	c := exec.CommandContext(ctx, program, args...)
	c.Dir, c.Stderr = dir, &stderr
	out, err := c.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", program, err, strings.TrimSpace(stderr.String()))
	}
	return string(out), nil
}
