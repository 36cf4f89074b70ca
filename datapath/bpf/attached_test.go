package bpf

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestProgramsAreListedWhileOthersAreAttached(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to attach BPF programs")
	}
	ns, err := netns.New(fmt.Sprint("spt-attached-", os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Close() })
	const loopback, programs = 1, 40
	attach := func() error {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, -1), asm.Return()}})
		if err != nil {
			return err
		}
		defer p.Close()
		l, err := link.AttachTCX(link.TCXOptions{Interface: loopback, Program: p, Attach: ebpf.AttachTCXIngress})
		if err == nil {
			t.Cleanup(func() { l.Close() })
		}
		return err
	}
	for want := 1; want <= programs; want++ {
		attached := make(chan error, 1)
		go func() { attached <- ns.Do(attach) }()
		var found *link.QueryResult
		listErr := ns.Do(func() (err error) {
			for last := false; !last && err == nil; {
				last = len(attached) > 0
				found, err = Attached(loopback, ebpf.AttachTCXIngress)
			}
			return err
		})
		switch err := errors.Join(<-attached, listErr); {
		case errors.Is(err, ebpf.ErrNotSupported):
			t.Skip("needs tcx, which Linux has from 6.6")
		case err != nil:
			t.Fatal(err)
		case len(found.Programs) != want:
			t.Fatalf("%d programs are listed, want %d", len(found.Programs), want)
		}
	}
}
