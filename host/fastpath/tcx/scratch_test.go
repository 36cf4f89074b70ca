package tcx

import (
	"bytes"
	"os"
	"runtime"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"

	"github.com/sallyport/sallyport/e2e/ethernet"
)

var allPrograms = []func() (*ebpf.CollectionSpec, error){loadNode, loadGateway, loadTurn}

// loadConfined loads one program with the chart's capabilities. It attaches nothing, and so works without tcx.
func loadConfined(t *testing.T, all *ebpf.CollectionSpec, name string) *ebpf.Program {
	t.Helper()
	spec := all.Copy()
	spec.Programs = map[string]*ebpf.ProgramSpec{name: spec.Programs[name]}
	for _, m := range spec.Maps {
		if m.Type == ebpf.Hash || m.Type == ebpf.LRUHash {
			m.MaxEntries = 1
		}
	}
	var loaded *ebpf.Collection
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		err := ethernet.ConfineThread()
		if err == nil {
			loaded, err = ebpf.NewCollection(spec)
		}
		done <- err
	}()
	opened(t, <-done)
	t.Cleanup(loaded.Close)
	return loaded.Programs[name]
}

// machineCode opens the program again, because the kernel hides the code from a file that a confined thread has opened.
func machineCode(t *testing.T, program *ebpf.Program) []byte {
	t.Helper()
	info, err := program.Info()
	opened(t, err)
	id, _ := info.ID()
	again, err := ebpf.NewProgramFromID(id)
	opened(t, err)
	defer again.Close()
	info, err = again.Info()
	opened(t, err)
	code, _ := info.JitedInsns()
	return code
}

// With their variables on the stack, the programs have about 1,460 barriers, and otherwise about 140.
// bin/vm runs this test on other kernels.
func TestTheProgramsLoadWithFewSpeculationBarriers(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const most = 300
	lfence := []byte{0x0f, 0xae, 0xe8}
	barriers, unread := 0, false
	for _, read := range allPrograms {
		spec, err := read()
		opened(t, err)
		// The verifier skips the code that these constants turn off.
		if spec.Variables["tunnel"] != nil {
			opened(t, configure(spec, Device{Index: 1, Underlays: Interfaces{1}, MTU: 1464, Local: nodeIP, FirstPort: 1024, LastPort: 65535}, newSeal(ofAgent)))
		}
		if outward := spec.Variables["has_outward_tables"]; outward != nil {
			opened(t, outward.Set(true))
		}
		for name := range spec.Programs {
			t.Run(name, func(t *testing.T) {
				code := machineCode(t, loadConfined(t, spec, name))
				barriers += bytes.Count(code, lfence)
				unread = unread || len(code) == 0
				t.Log(bytes.Count(code, lfence), "barriers")
			})
		}
	}
	if unread || runtime.GOARCH != "amd64" {
		t.Skip("the programs load, but counting their barriers needs x86, the JIT and kernel.kptr_restrict below 2")
	}
	if barriers > most {
		t.Errorf("the programs have %d speculation barriers, want at most %d: keep variables off the stack, see scratch.h", barriers, most)
	}
}

// A verifier that rejects narrow writes may be on no test machine, so this reads the instructions. See scratch.h.
func TestTheProgramsWriteTheStackOnlyInWholeWords(t *testing.T) {
	for _, read := range allPrograms {
		spec, err := read()
		opened(t, err)
		for name, program := range spec.Programs {
			for _, ins := range program.Instructions {
				if ins.OpCode.Class().IsStore() && ins.Dst == asm.RFP && ins.OpCode.Size() != asm.DWord {
					t.Errorf("%s: %v", name, ins)
				}
			}
		}
	}
}

func TestAProgramThatInterruptsAnotherLeavesItsPacketToNetfilter(t *testing.T) {
	defer func(was bool) { preemptible = was }(preemptible)
	preemptible = true
	p, pod := open(t)
	opened(t, p.Apply(state(pod)))
	p.put(t, aFlow, pod, func(*flow) {})
	for _, c := range []struct {
		fill byte // of the scratch, whose first word says that it is in use
		want int32
	}{{0, taken}, {1, goOn}} {
		perCPU := make([][]byte, ebpf.MustPossibleCPU())
		for cpu := range perCPU {
			perCPU[cpu] = bytes.Repeat([]byte{c.fill}, int(p.kernel.SallyScratch.ValueSize()))
		}
		opened(t, p.kernel.SallyScratch.Put(uint32(0), perCPU))
		for n := range len(perCPU) + 1 { // some CPU gets two packets
			if verdict, _ := p.through(t, packet(change{}), pod); verdict != c.want {
				t.Errorf("scratch of %ds, packet %d: verdict %d, want %d", c.fill, n, verdict, c.want)
			}
		}
	}
}
