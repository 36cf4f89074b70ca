package tcx

import (
	"errors"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

var errNoTCX = errors.New("the kernel has no tcx hook: it needs to be Linux 6.6 or later, built with CONFIG_BPF_SYSCALL and CONFIG_NET_XGRESS")

// lacksTCX reports whether the kernel has no tcx hook. Such a kernel may reject a map or a program first, with an
// error that points to a capability or to the verifier.
func lacksTCX() bool {
	const loopback = 1 // its index in every network namespace
	_, err := link.QueryPrograms(link.QueryOptions{Target: loopback, Attach: ebpf.AttachTCXIngress})
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) || errors.Is(err, ebpf.ErrNotSupported)
}
