package bpf

import (
	"errors"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"golang.org/x/sys/unix"
)

// Attached lists the BPF programs at a hook of an interface. link.QueryPrograms counts them before it reads them, and fails
// with ENOSPC if another process attaches one in between. Attached then asks again.
func Attached(index int, hook ebpf.AttachType) (found *link.QueryResult, err error) {
	const attempts = 10
	for range attempts {
		if found, err = link.QueryPrograms(link.QueryOptions{Target: index, Attach: hook}); !errors.Is(err, unix.ENOSPC) {
			break
		}
	}
	return found, err
}
