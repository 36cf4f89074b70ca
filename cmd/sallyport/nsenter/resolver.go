//go:build linux

package nsenter

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/safefile"
)

const largestResolverFile = 16 << 20

// resolverDir returns the directory with the hosts and resolv.conf of a network namespace: the process's own /etc for
// /proc/PID/ns/net, and otherwise the directory that ip-netns(8) uses.
func resolverDir(netns string) string {
	if process, is := strings.CutSuffix(netns, "/ns/net"); is {
		return process + "/root/etc"
	}
	return filepath.Join("/etc/netns", filepath.Base(netns))
}

// useResolverOf gives the calling thread a mount namespace of its own, with the resolver files of the network namespace. The
// host's files would lack the entries of a container's /etc/hosts, and often name a DNS server on the host's loopback.
func useResolverOf(netns string) error {
	for _, name := range []string{"hosts", "resolv.conf"} {
		path := filepath.Join(resolverDir(netns), name)
		// Use only regular files: a container's symbolic link would be followed in the host's root.
		if info, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) || (err == nil && !info.Mode().IsRegular()) {
			continue
		}
		text, err := safefile.Read(path, largestResolverFile)
		if err == nil {
			err = cover(filepath.Join("/etc", name), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// cover mounts a copy of the text over the file, for the calling thread only. A file of another mount namespace cannot
// be bound directly.
func cover(file string, text []byte) error {
	if err := unix.Unshare(unix.CLONE_NEWNS); err != nil {
		return os.NewSyscallError("unshare", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_SLAVE|unix.MS_REC, ""); err != nil { // so that the mount does not reach the host
		return os.NewSyscallError("mount", err)
	}
	copied, err := os.CreateTemp("", "sallyport-")
	if err != nil {
		return err
	}
	defer os.Remove(copied.Name())
	_, err = copied.Write(text)
	if err := errors.Join(err, copied.Close()); err != nil {
		return err
	}
	return os.NewSyscallError("mount", unix.Mount(copied.Name(), file, "", unix.MS_BIND, ""))
}
