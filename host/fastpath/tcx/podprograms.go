package tcx

import (
	"errors"

	"github.com/cilium/ebpf"
)

// podPrograms are the two BPF programs at the host's end of a pod's veth: for packets out of the pod, and into it.
type podPrograms struct{ out, in *ebpf.Program }

// attach attaches both programs to the interface with the index. A packet out of the pod is ingress at the host's end. The CNI's
// programs are between the pod and ours. After an error neither is attached.
func (s podPrograms) attach(index int) ([]*attachment, error) {
	out, err := attach(s.out, ebpf.AttachTCXIngress, index, last)
	if err != nil {
		return nil, err
	}
	in, err := attach(s.in, ebpf.AttachTCXEgress, index, beforeCNI)
	if err != nil {
		return nil, errors.Join(err, out.Close())
	}
	return []*attachment{out, in}, nil
}
