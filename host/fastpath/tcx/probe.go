package tcx

import (
	"errors"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

var errNoTCX = errors.New("the kernel has no tcx hook: it needs to be Linux 6.6 or later, built with CONFIG_BPF_SYSCALL and CONFIG_NET_XGRESS")

// lacksTCX reports whether the kernel has no tcx hook. Such a kernel may reject a map or a program first, with an
// error that points to a capability or to the verifier.
func lacksTCX() bool {
	if _, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_QUERY, 0, 0); errno == unix.ENOSYS {
		return true
	}
	const loopback = 1 // its index in every network namespace
	_, err := bpf.Attached(loopback, ebpf.AttachTCXIngress)
	return errors.Is(err, unix.EINVAL) // the library says ErrNotSupported when a capability is missing
}
