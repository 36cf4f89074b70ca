// Package bpf has the helpers that the loaders of BPF programs share.
package bpf

import (
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Explain wraps an error from loading or attaching programs with advice on fixing it. since is the oldest Linux version that
// can run them, and options are the kernel build options that they need.
func Explain(err error, since, options string) error {
	switch rejected, isRejected := errors.AsType[*ebpf.VerifierError](err); {
	// This case comes first, because a verifier's rejection also has the errno EACCES or EINVAL.
	case isRejected && len(rejected.Log) > 0:
		return fmt.Errorf("%w: the kernel's BPF verifier rejects the program: report this with the kernel version", err)
	case errors.Is(err, unix.EPERM), errors.Is(err, unix.EACCES):
		return fmt.Errorf("%w: it needs the capabilities BPF and NET_ADMIN, and a seccomp profile that lets it call bpf", err)
	case errors.Is(err, ebpf.ErrNotSupported), errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOSYS):
		return fmt.Errorf("%w: the kernel needs to be Linux %s or later, built with %s", err, since, options)
	}
	return err
}
