package tcx

import (
	"errors"

	"github.com/cilium/ebpf"
)

// podPrograms are the two BPF programs at the host's end of a pod's veth: for packets out of the pod, and into it.
type podPrograms struct{ out, in *ebpf.Program }

// each calls do for both programs, with the hook that each belongs at. A packet out of the pod is ingress at the host's end.
func (s podPrograms) each(do func(*ebpf.Program, ebpf.AttachType) error) error {
	return errors.Join(do(s.out, ebpf.AttachTCXIngress), do(s.in, ebpf.AttachTCXEgress))
}

// attach attaches both programs to the interface with the index, behind any other programs. After an error neither is attached.
func (s podPrograms) attach(index int) (links []*attachment, err error) {
	err = s.each(func(p *ebpf.Program, at ebpf.AttachType) error {
		l, err := attach(p, at, index, nil)
		if err == nil {
			links = append(links, l)
		}
		return err
	})
	if err != nil {
		return nil, errors.Join(err, closeAll(links))
	}
	return links, nil
}
