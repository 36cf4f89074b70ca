package tcx

import (
	"errors"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
)

var errNoTCX = errors.New("the kernel has no tcx hook: it needs to be Linux 6.6 or later, built with CONFIG_BPF_SYSCALL and CONFIG_NET_XGRESS")

// lacksTCX reports whether the kernel has no tcx hook. The check is needed because such a kernel may reject a map or a program
// before any attach, with a misleading error about a capability or the verifier.
func lacksTCX() bool {
	if _, _, errno := unix.Syscall(unix.SYS_BPF, unix.BPF_PROG_QUERY, 0, 0); errno == unix.ENOSYS {
		return true
	}
	const loopback = 1 // its index in every network namespace
	_, err := bpf.Attached(loopback, ebpf.AttachTCXIngress)
	return errors.Is(err, unix.EINVAL) // not ErrNotSupported, which the library also returns for a missing capability
}
