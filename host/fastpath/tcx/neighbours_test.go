package tcx

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// neighbour attaches a program of a kind that passes every packet. A catching program goes to the head, and others to the tail.
func neighbour(t *testing.T, kind bpf.Kind, device string, at ebpf.AttachType) link.Link {
	t.Helper()
	p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, goOn), asm.Return()}})
	opened(t, err)
	defer p.Close()
	options, known := link.TCXOptions{Interface: indexOf(device), Program: p, Attach: at}, bpf.Known{}
	if kind == bpf.Catching {
		options.Anchor = link.Head()
		opened(t, known.AddPrograms(kind, p))
	}
	l, err := link.AttachTCX(options)
	opened(t, err)
	if kind.IsCNI() {
		info, err := l.Info()
		opened(t, err)
		opened(t, known.Add(bpf.Name{Kind: kind, ID: uint32(info.ID)}))
	}
	t.Cleanup(func() { _, _ = l.Close(), known.Keep(nil) })
	return l
}

func openBesideCalico(t *testing.T) (p *NodePath, pod int) {
	t.Helper()
	become(t, node)
	for _, at := range directions {
		neighbour(t, bpf.OfCalico, "eth0", at)
		neighbour(t, bpf.Catching, "eth0", at)
	}
	d, err := ReadDevice(tunnel.DefaultConfig(), nodeIP, netip.Addr{})
	opened(t, err)
	p, err = Open(d)
	opened(t, err)
	t.Cleanup(func() { _ = p.Close() })
	opened(t, p.Apply(state(indexOf("pod"))))
	return p, indexOf("pod")
}

func TestTheOrderBesideACNIIsRestored(t *testing.T) {
	p, pod := openBesideCalico(t)
	const own, catching, cni = bpf.FastPath, bpf.Catching, bpf.OfCalico
	has := func(device string, ingressAndEgress ...bpf.Kind) {
		t.Helper()
		opened(t, p.Apply(state(pod)))
		if kinds, err := kindsAt(indexOf(device)); err != nil || !slices.Equal(kinds, ingressAndEgress) {
			t.Errorf("%s has %v, %v, want %v", device, kinds, err, ingressAndEgress)
		}
	}
	has("eth0", catching, own, cni, own, catching, own, cni)
	neighbour(t, catching, "eth0", ebpf.AttachTCXEgress)
	has("eth0", catching, own, cni, own, catching, catching, own, cni)

	neighbour(t, cni, "pod", ebpf.AttachTCXIngress)
	neighbour(t, cni, "pod", ebpf.AttachTCXEgress)
	has("pod", cni, own, own, cni)
	neighbour(t, bpf.Unknown, "pod", ebpf.AttachTCXEgress)
	has("pod", cni, cni, bpf.Unknown)
}

// The programs that were loaded without Calico would deliver replies past its policy.
func TestCalicosProgramsAreForeignToAFastPathWithoutCalico(t *testing.T) {
	p, pod := open(t)
	opened(t, p.Apply(state(pod)))
	neighbour(t, bpf.OfCalico, "pod", ebpf.AttachTCXEgress)
	if err := p.CheckForeignFilters(); err != nil || p.SlowInterfaces()["pod"] != whyFiltered {
		t.Errorf("the slow interfaces are %v, %v", p.SlowInterfaces(), err)
	}
}

func TestCalicoGetsTheFwmarkOfTheSlowPath(t *testing.T) {
	p, pod := openBesideCalico(t)
	const seen, established = 0x01000000, 0x08000000
	p.put(t, aFlow, pod, func(f *flow) { f.Out.Mark = established })
	ctx, after := make([]byte, 192), make([]byte, 192) // struct __sk_buff
	binary.NativeEndian.PutUint32(ctx[8:], seen)
	binary.NativeEndian.PutUint32(ctx[40:], uint32(pod))
	_, err := p.podPrograms.out.Run(&ebpf.RunOptions{Data: packet(change{}), Context: ctx, ContextOut: after})
	if mark := binary.NativeEndian.Uint32(after[8:]); err != nil || mark != established {
		t.Errorf("the packet leaves with the fwmark %#x, %v", mark, err)
	}
}

func TestOnlyAPacketThatCalicoHasSeenIsTaken(t *testing.T) {
	p, pod := openBesideCalico(t)
	p.put(t, aFlow, pod, func(*flow) {})
	const seen = 0x01000000
	for mark, want := range map[uint32]int32{0: goOn, seen: taken} {
		ctx := make([]byte, 192) // struct __sk_buff
		binary.NativeEndian.PutUint32(ctx[8:], mark)
		binary.NativeEndian.PutUint32(ctx[40:], uint32(pod))
		got, err := p.podPrograms.out.Run(&ebpf.RunOptions{Data: packet(change{}), Context: ctx})
		if err != nil || int32(got) != want {
			t.Errorf("with the fwmark %#x the verdict is %d, %v, want %d", mark, int32(got), err, want)
		}
	}
}
